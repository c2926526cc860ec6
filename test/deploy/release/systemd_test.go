//go:build deploy && linux

package release_test

import (
	"fmt"
	"runtime"
	"testing"
)

const (
	// These are the commands of docs/operate/install.md.
	createUser     = "useradd --system --uid 900 --user-group --home-dir /var/lib/muster --shell /usr/sbin/nologin muster\n"
	installDeb     = "dpkg -i /dist/muster_" + version + "_" + runtime.GOARCH + ".deb"
	installArchive = `tar -xf /dist/` + archiveName + `.tar.gz && cd ` + archiveName + `
		install muster /usr/local/bin/
		install -D -m 644 contrib/systemd/muster.yaml /etc/muster/muster.yaml
		install -m 644 contrib/systemd/muster.service /etc/systemd/system/`
	upgradeArchive = "cd " + archiveName + `
		install muster /usr/local/bin/
		install -m 644 contrib/systemd/muster.service /etc/systemd/system/
		contrib/systemd/check-service && systemctl restart muster`
)

// machine is a container whose first process is systemd. It has a copy-on-write view of the
// host's programs, its own /etc and /var, and the released files in /dist.
type machine struct {
	t   *testing.T
	pid string
	env string // one more variable for its scripts, or ""
}

// boot starts a machine in an isolated test. All machines share the test's network.
func boot(t *testing.T, name string) machine {
	t.Helper()
	root := "/run/" + name
	run(t, "sh", "-ec", `mkdir "$0"; cd "$0"
		mkdir -p usr "$0.upper" "$0.work" var/lib/dpkg/info var/lib/dpkg/updates
		mount -t overlay -o "lowerdir=/usr,upperdir=$0.upper,workdir=$0.work" none usr
		# dpkg would take seconds to read the host's database. It needs only the dependency, and an owner of the link /lib.
		printf '%s\n' 'Package: passwd' 'Status: install ok installed' 'Version: 1' 'Architecture: all' \
			'Maintainer: none' 'Description: none' >var/lib/dpkg/status
		echo /lib >var/lib/dpkg/info/passwd.list
		mount -t tmpfs -o mode=755 none usr/local
		mkdir -p etc/systemd/system usr/local/bin var/log var/tmp
		for dir in bin sbin lib lib64; do ln -s usr/$dir $dir; done
		cp /usr/share/base-passwd/passwd.master etc/passwd
		cp /usr/share/base-passwd/group.master etc/group
		rm -f usr/sbin/policy-rc.d
		systemd-id128 new >etc/machine-id`, root)
	nspawn := background(t, inCgroup("/sys/fs/cgroup/"+name, "systemd-nspawn", "--register=no", "--keep-unit", "--link-journal=no",
		"--resolv-conf=off", "--directory", root, "--bind-ro", dist(t, ".")+":/dist", "--boot", "systemd.unit=sysinit.target")...)
	m := machine{t: t, pid: await(t, "", command("pgrep", "-x", "-P", fmt.Sprint(nspawn.Pid), "systemd"))}
	m.await("active", "systemctl is-active sysinit.target")
	logOnFailure(t, m.shell("journalctl -n 20 -u muster")...)
	return m
}

// shell returns the command line that runs a script on the machine.
func (m machine) shell(script string) []string {
	if m.env != "" {
		script = "export " + m.env + "\n" + script
	}
	return []string{"nsenter", "--all", "--target", m.pid, "/usr/bin/env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "sh", "-ec", script}
}

func (m machine) run(script string) string {
	m.t.Helper()
	return run(m.t, m.shell(script)...)
}

func (m machine) await(want, script string) {
	m.t.Helper()
	await(m.t, want, command(m.shell(script)...))
}

// invocation prints an ID that changes with each start of the service.
const invocation = "systemctl show --value -p InvocationID muster"

// awaitRestart runs a script, and waits until a new process of the service is ready.
func (m machine) awaitRestart(script string) {
	m.t.Helper()
	before := m.run(invocation)
	m.run(script)
	m.await("active", `[ "$(`+invocation+`)" != `+before+` ]; systemctl is-active muster`)
}

func TestClusterFromDebianPackage(t *testing.T) { testCluster(t, createUser+installDeb, installDeb) }

func TestClusterFromArchive(t *testing.T) { testCluster(t, createUser+installArchive, upgradeArchive) }

// testCluster installs three members with a script, configures them as the comments of the
// configuration file say, and monitors them. It then upgrades one member and removes it.
func testCluster(t *testing.T, install, upgrade string) {
	if !isolated(t, "systemd-nspawn", "pgrep", "prometheus") {
		return
	}
	var machines []machine
	var token string
	for i := 1; i <= 3; i++ {
		m := boot(t, fmt.Sprint("m", i))
		m.run(install)
		if i == 1 {
			token = m.run("muster token new")
			m.run("sed -i '/audit-log:/s/^# //' /etc/muster/muster.yaml") // not on the member that SIGHUP must end below
		}
		m.run("umask 077; echo " + token + " >token; install -m 640 -g muster token /etc/muster/token")
		m.env = "MUSTER_TOKEN_FILE=/etc/muster/token"
		m.run(fmt.Sprintf(`sed -i -e '/^single/d; /192.0.2\|token-file:/s/^# //; s/,127.0.0.1:2379//' \
			-e '/listen/s/192.0.2.1/127.0.0.%d/; s/192.0.2/127.0.0/g' /etc/muster/muster.yaml
			systemctl enable --now --no-block muster`, i))
		if i == 1 { // it waits for the other founders
			m.await("127.0.0.2", "systemctl show -p StatusText muster")
		}
		machines = append(machines, m)
	}
	for _, m := range machines {
		m.await("active", "systemctl is-active muster")
	}
	machines[0].run("muster check --wait 2m")
	machines[0].await("written", "muster put greeting hello --endpoint 127.0.0.1:2379")
	machines[0].await(`"key":"greeting"`, "cat /var/log/muster/audit.log")
	machines[0].await("hello", `muster cert client root
		MUSTER_TOKEN_FILE= muster get greeting --cacert root-ca.crt --cert root.crt --key root.key`)
	machines[0].await("certificate", "! MUSTER_TOKEN_FILE= muster get greeting --cacert root-ca.crt")

	background(t, "prometheus", "--config.file", dist(t, "prometheus.yaml"), "--storage.tsdb.path=/run/prometheus")
	awaitMonitored(t, 3)

	for _, signal := range []string{"KILL", "ABRT", "HUP"} { // the watchdog sends ABRT
		machines[2].awaitRestart("systemctl kill --kill-who=main --signal=" + signal + " muster")
	}
	machines[2].await("hello", "muster get greeting --endpoint 127.0.0.3:2379")

	m := machines[0]
	m.awaitRestart(upgrade)
	m.await("hello", "muster get greeting")
	m.await("--below-floor", "! muster leave")
	m.await("ExecMainStatus=3", "muster leave --below-floor || true; systemctl show -p ExecMainStatus muster")
	machines[1].await("hello", "muster get greeting --endpoint 127.0.0.2:2379")
}

func TestDebianPackageKeepsDataAndConfiguration(t *testing.T) {
	if !isolated(t, "systemd-nspawn", "pgrep") {
		return
	}
	m := boot(t, "m1")
	m.run(installDeb)
	contains(t, m.run("systemctl show -p ActiveState muster"), "inactive")
	if out := m.run("systemd-analyze verify muster.service"); out != "" {
		t.Errorf("systemd-analyze verify: %s", out)
	}
	m.run("systemd-analyze security --threshold=20 muster")
	m.run("echo 'zone: edited' >>/etc/muster/muster.yaml; systemctl enable --now muster; muster healthcheck --timeout 1m")
	contains(t, m.run("cat /proc/$(systemctl show --value -p MainPID muster)/status"),
		"Uid:\t"+m.run("id -u muster"), "NoNewPrivs:\t1", "CapBnd:\t0000000000000000")
	m.run("muster put greeting hello --timeout 1m; muster snapshot save /backup.db --timeout 1m")

	m.run(`dpkg-deb -R /dist/*_` + runtime.GOARCH + `.deb /next
		sed -i '/^Version/s/$/+1/' /next/DEBIAN/control
		dpkg-deb -Znone -b /next /next.deb`)
	m.awaitRestart("dpkg -i /next.deb")
	m.await("hello", "muster get greeting")

	m.run("dpkg --remove muster; ! pgrep -x muster")
	m.run(installDeb + "; grep edited /etc/muster/muster.yaml; systemctl is-enabled muster; systemctl start muster")
	m.await("hello", "muster get greeting")

	contains(t, m.run("dpkg --purge muster"), "/var/lib/muster was kept")
	if left := m.run("find /etc -name 'muster*'"); left != "" {
		t.Errorf("the purge left %s", left)
	}
	m.run(installDeb + "; systemctl start muster")
	m.await("hello", "muster get greeting")
}

// TestSandboxAllowsBackups follows the comments of the configuration file.
func TestSandboxAllowsBackups(t *testing.T) {
	if !isolated(t, "systemd-nspawn", "pgrep") {
		return
	}
	m := boot(t, "m1")
	m.run(createUser + installArchive)
	m.run(`install -d -o muster -g muster -m 700 /var/backups/muster
		sed -i '/backup-to: \/\|backup-every:\|backup-keep:\|backup-max-/s/^# //' /etc/muster/muster.yaml
		install -m 600 /dev/null /etc/muster/environment; echo AWS_ACCESS_KEY_ID=example >/etc/muster/environment
		systemctl start muster`)
	m.await("", "muster backup verify")
	contains(t, m.run("cat /proc/$(systemctl show --value -p MainPID muster)/environ"), "AWS_ACCESS_KEY_ID=example")
}
