//go:build deploy && linux

package release_test

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

const debName = "muster_" + version + "_" + runtime.GOARCH + ".deb"

// fleet is an installed cluster and the operator's workstation. The test's own process acts as the workstation, and its
// ssh and scp reach the machines through their namespaces.
type fleet struct {
	t         *testing.T
	machines  map[string]machine
	members   []string                 // the names of the running members
	endpoints atomic.Pointer[[]string] // their client addresses
}

// newFleet sets up the workstation, with the script of docs/operate/upgrading.md.
func newFleet(t *testing.T) *fleet {
	page, err := os.ReadFile(repository + "/docs/operate/upgrading.md")
	if err != nil {
		t.Fatal(err)
	}
	scripts := regexp.MustCompile("(?s)```sh\n(#!/bin/sh\n.*?)```").FindAllSubmatch(page, -1)
	if len(scripts) != 1 {
		t.Fatalf("the page has %d scripts, want 1", len(scripts))
	}
	run(t, "mkdir", "/run/bin")
	writeFile(t, "/run/bin/upgrade.sh", string(scripts[0][1]))
	writeFile(t, "/run/bin/ssh", `#!/bin/sh
		exec nsenter --all --target "$(cat "/run/${1#root@}.pid")" /usr/bin/env -i PATH=/usr/sbin:/usr/bin sh -c "$2"`)
	writeFile(t, "/run/bin/scp", `#!/bin/sh
		exec ssh "${2%%:*}" "cat >${2#*:}" <"$1"`)
	run(t, "sh", "-ec", `cd /run; dpkg-deb -R "$0" current; cp current/usr/bin/muster bin; chmod +x bin/*
		umask 077; bin/muster token new >token`, dist(t, debName))
	return &fleet{t: t, machines: map[string]machine{}}
}

// repack returns a copy of the package with the given version, and with its files edited by the script change.
func (f *fleet) repack(version, change string) string {
	run(f.t, "sh", "-ec", `cd /run; cp -a current "$0"; sed -i "/^Version/s/ .*/ $0/" "$0/DEBIAN/control"
		(cd "$0"; `+change+`); dpkg-deb -Znone -b "$0" "$0.deb"; rm -r "$0"`, version)
	return "/run/" + version + ".deb"
}

// try runs a script on the workstation.
func (f *fleet) try(script string) (string, error) {
	return try("env", "PATH=/run/bin:"+os.Getenv("PATH"), "MUSTER_TOKEN_FILE=/run/token",
		"MUSTER_ENDPOINT="+strings.Join(*f.endpoints.Load(), ","), "sh", "-ec", script)
}

func (f *fleet) run(script string) string {
	f.t.Helper()
	out, err := f.try(script)
	if err != nil {
		f.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

func hostOf(member string) string { return "127.0.0." + strings.TrimPrefix(member, "m") }

func addressesOf(members []string, port string) (addrs []string) {
	for _, name := range members {
		addrs = append(addrs, hostOf(name)+":"+port)
	}
	return addrs
}

func (f *fleet) setMembers(names ...string) {
	f.members = names
	f.endpoints.Store(new(addressesOf(names, "2379")))
}

// add boots a machine, installs a package as docs/operate/install.md says, and starts a member.
func (f *fleet) add(deb string, joinOnly bool) string {
	name := fmt.Sprint("m", len(f.machines)+1)
	m := boot(f.t, name)
	f.machines[name] = m
	writeFile(f.t, "/run/"+name+".pid", m.pid)
	f.run(fmt.Sprintf("scp %s root@%s:muster.deb; scp /run/token root@%[2]s:token", deb, name))
	m.run(fmt.Sprintf(createUser+`dpkg -i muster.deb; rm muster.deb
		sed -i '/^single/d' /etc/muster/muster.yaml
		printf '%%s\n' 'token-file: /etc/muster/token' 'seeds: %s' 'join-only: %t' 'name: %s' \
			'peer-listen: %s:2380' 'listen: %[4]s:2379' >>/etc/muster/muster.yaml
		install -m 640 -g muster token /etc/muster/token
		systemctl enable --now --no-block muster`, strings.Join(addressesOf(f.members, "2380"), ","), joinOnly, name, hostOf(name)))
	return name
}

// replaceOldest replaces a machine by a new one.
func (f *fleet) replaceOldest(deb string) {
	old, next := f.members[0], f.add(deb, true)
	f.run("muster check --wait 2m --endpoint " + hostOf(next) + ":2379")
	f.setMembers(slices.Concat(f.members[1:], []string{next})...)
	f.run("muster remove " + old + " --timeout 1m; muster check --wait 2m")
	f.machines[old].run("systemctl disable --now muster; dpkg --purge muster")
}

// upgrade returns the command line of the manual's script.
func (f *fleet) upgrade(deb string) string {
	return "upgrade.sh " + deb + " " + strings.Join(f.members, " ")
}

// each runs a script on all members, and returns the outputs.
func (f *fleet) each(script string) (outputs []string) {
	f.t.Helper()
	for _, name := range f.members {
		outputs = append(outputs, f.machines[name].run(script))
	}
	return outputs
}

// rollOut runs the manual's script, and checks that all members were restarted with the given release.
func (f *fleet) rollOut(deb, release string) {
	f.t.Helper()
	before := f.each(invocation)
	f.run(f.upgrade(deb))
	for i, after := range f.each(invocation) {
		if after == before[i] {
			f.t.Fatalf("%s was not restarted", f.members[i])
		}
	}
	if status := f.run("muster status"); len(regexp.MustCompile(`(?m):2380 .* `+release).FindAllString(status, -1)) != 3 {
		f.t.Fatalf("not all members run %s:\n%s", release, status)
	}
}

// refuses checks that the manual's script fails with a message, and restarts no member.
func (f *fleet) refuses(deb, message string) {
	f.t.Helper()
	before := f.each(invocation)
	out, err := f.try("WAIT=5s " + f.upgrade(deb))
	if after := f.each(invocation); err == nil || !slices.Equal(before, after) {
		f.t.Fatalf("the script returned %v, and the members' processes %q became %q:\n%s", err, before, after, out)
	}
	contains(f.t, out, message)
}

// write writes keys through each member in turn. The function that it returns stops the writes.
func (f *fleet) write() (stop func()) {
	var stopped atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		n := 0
		for ; !stopped.Load(); n++ {
			all := *f.endpoints.Load()
			endpoints := strings.Join(slices.Concat(all[n%len(all):], all[:n%len(all)]), ",")
			if out, err := f.try(fmt.Sprintf("muster put key%d value --timeout 30s --endpoint %s", n, endpoints)); err != nil {
				f.t.Errorf("a write has failed: %v\n%s", err, out)
			}
		}
		out, err := f.try("muster get key --prefix --keys-only | grep -c ^key")
		if f.t.Logf("%d writes", n); err != nil || out != fmt.Sprint(n) {
			f.t.Errorf("after %d writes, the number of keys is %s: %v", n, out, err)
		}
	})
	return func() { stopped.Store(true); writer.Wait() }
}

func TestScriptsRunAClusterWithoutAFailedWrite(t *testing.T) {
	oldProgram := testproc.V06.Muster(t) // a build may need the network
	if !isolated(t, "systemd-nspawn", "pgrep") {
		return
	}
	f := newFleet(t)
	previous := f.repack("0.6.0", fmt.Sprintf(`cp %q usr/bin/muster; rm -r usr/lib/muster DEBIAN/md5sums
		show() { git -C %q show %s:contrib/$1; }
		show package/postinstall >DEBIAN/postinst; show package/preremove >DEBIAN/prerm
		show systemd/muster.service | sed s,/usr/local/,/usr/, >lib/systemd/system/muster.service`,
		oldProgram, repository, testproc.V06))
	current, next := dist(t, debName), f.repack(version+"+1", "true")

	f.setMembers("m1", "m2", "m3")
	for range 3 {
		f.add(previous, false)
	}
	f.run("muster check --wait 2m")
	defer f.write()()
	f.rollOut(current, version)
	f.rollOut(previous, "0.6.0")
	for _, deb := range []string{current, next} {
		f.rollOut(deb, version)
		for range 3 {
			f.replaceOldest(deb)
		}
	}

	f.each("echo 'quota-backend-byte: 1GiB' >>/etc/muster/muster.yaml")
	f.refuses(next, `did you mean "quota-backend-bytes"`)
	f.each("sed -i '$d' /etc/muster/muster.yaml")
	last := f.machines[f.members[2]]
	last.run("systemctl stop muster")
	f.refuses(next, "not whole")
	last.run("systemctl start muster")
	f.rollOut(next, version)
}

// The package checks the configuration as the service would read it.
func TestPackageKeepsAMemberThatWouldNotStartAgain(t *testing.T) {
	if !isolated(t, "systemd-nspawn", "pgrep") {
		return
	}
	m := boot(t, "m1")
	m.run(installDeb + `; cd /etc/muster; muster token new >token; chgrp muster token; chmod 640 token
		printf '%s\n' 'token-file: /etc/muster/token' 'listen: 127.0.0.1:2379,unix:///run/muster/socket' >>muster.yaml
		cp -a /etc/muster /good; install -d -o muster /srv/logs; systemctl start muster`)
	const (
		dropIn  = "mkdir -p /etc/systemd/system/muster.service.d; cd /etc/systemd/system/muster.service.d; printf '%s\\n' [Service] "
		restore = "rm -rf /etc/muster /etc/systemd/system/muster.service.d; cp -a /good /etc/muster"
	)
	before := m.run(invocation)
	for _, c := range []struct{ mistake, message string }{
		{"echo 'lisen: x' >>/etc/muster/muster.yaml", `did you mean "listen"`},
		{"echo 'name: other' >>/etc/muster/muster.yaml", `not to "other"`},
		{"echo 'listen-metrics: http://192.0.2.1:2381' >>/etc/muster/muster.yaml", "cannot assign requested address"},
		{"echo 'listen-metrics: http://127.0.0.1:81' >>/etc/muster/muster.yaml", "permission denied"},
		{"echo 'audit-log: /srv/logs/audit' >>/etc/muster/muster.yaml", "read-only file system"},
		{"sed -i /^token-file/d /etc/muster/muster.yaml", "protected by a cluster token"},
		{"chmod 600 /etc/muster/token; muster serve --check --config /etc/muster/muster.yaml && exit 1; true", "permission denied"},
		{"chmod 600 /etc/muster/muster.yaml; muster serve --check --config /etc/muster/muster.yaml && exit 1; true", "permission denied"},
		{"echo MUSTER_MAX_TXN_OPS=0 >/etc/muster/environment", "--max-txn-ops"},
		{"echo MUSTER_MAX_TXN_OPS=0 >/etc/muster/muster; " + dropIn + "EnvironmentFile=-/etc/muster/%N >a.conf", "--max-txn-ops"},
		{dropIn + "Environment=MUSTER_STORE_FORMAT=7 >a.conf", "--store-format"},
		{dropIn + `ExecStart= 'ExecStart=/usr/bin/muster serve \' '  --singel' >a.conf`, "--singel"},
	} {
		m.run(c.mistake)
		out, err := try(m.shell(installDeb)...)
		if err == nil || m.run(invocation) != before {
			t.Fatalf("after %s, the installation has succeeded, or has restarted the member:\n%s", c.mistake, out)
		}
		contains(t, out, c.message, "was not restarted")
		m.run(restore)
	}
	m.run("test -S /run/muster/socket; [ -z \"$(systemctl --failed --no-legend list-units 'muster*'; find /run -name 'muster-check*')\" ]")
	m.awaitRestart("dpkg --configure muster")

	before = m.run(invocation)
	m.run(`printf '#!/bin/sh\nexit 101' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d`)
	contains(t, m.run(installDeb+"; dpkg --remove muster"), "policy-rc.d forbids")
	if m.run(invocation) != before {
		t.Error("the package has restarted or stopped the member against policy-rc.d")
	}
}

// A check that refuses a working unit would block every upgrade.
func TestPackageRestartsAMemberWhoseUnitWasEdited(t *testing.T) {
	if !isolated(t, "systemd-nspawn", "pgrep") {
		return
	}
	m := boot(t, "m1")
	m.run(installDeb + `; umask 077; muster token new >/etc/muster/token; mkdir /etc/systemd/system/muster.service.d`)
	const serve = "/usr/bin/muster serve --config /etc/muster/muster.yaml --data-dir /var/lib/muster/data"
	for _, settings := range []string{
		"ExecStart=\nExecStart=/bin/sh -c 'exec " + serve + "'",
		"LoadCredential=token:/etc/muster/token\nEnvironment=MUSTER_TOKEN_FILE=/run/credentials/muster.service/token",
		"User=root\nStateDirectory=\nReadWritePaths=/var/lib/muster\nCapabilityBoundingSet=~\nSystemCallFilter=\n" +
			"Environment=MUSTER_TOKEN_FILE=/etc/muster/token",
	} {
		m.run("cat >/etc/systemd/system/muster.service.d/a.conf <<'END'\n[Service]\n" + settings + "\nEND\n" +
			"systemctl daemon-reload; systemctl restart muster")
		before := m.run(invocation)
		if out, err := try(m.shell(installDeb)...); err != nil || m.run(invocation) == before {
			t.Errorf("with\n%s\nthe member was not restarted: %v\n%s", settings, err, out)
		}
	}
}

func TestRPMKeepsAMemberThatWouldNotStartAgain(t *testing.T) {
	if !isolated(t, "systemd-nspawn", "pgrep", "rpm") {
		return
	}
	const install = "rpm -U --force --nodeps --dbpath /var/lib/rpm /dist/*.x86_64.rpm"
	m := boot(t, "m1")
	m.run(install + "; systemctl start muster")
	m.awaitRestart(install)
	before := m.run(invocation)
	contains(t, m.run("echo 'lisen: x' >>/etc/muster/muster.yaml; ! "+install), `did you mean "listen"`)
	// Simulate release 0.6.0, which has no check-service to refuse the upgrade.
	contains(t, m.run("rm /usr/lib/muster/check-service; "+install+"; ! /usr/lib/muster/check-service"), "was not restarted")
	if m.run(invocation) != before {
		t.Error("the package has restarted the member")
	}
}

func TestMachineBootsWithoutAQuorum(t *testing.T) {
	if !isolated(t, "systemd-nspawn", "pgrep") {
		return
	}
	m := boot(t, "m1")
	m.run(installDeb + `; sed -i 's/^single.*/seeds: 127.0.0.1:2380,127.0.0.2:2380,127.0.0.3:2380/' /etc/muster/muster.yaml
		mkdir /etc/systemd/system/muster.service.d; printf '[Service]\nWatchdogSec=4\n' >/etc/systemd/system/muster.service.d/a.conf
		systemctl enable muster; timeout 120 systemctl start multi-user.target`)
	contains(t, m.run("sleep 10; systemctl show -p After -p ActiveState -p NRestarts -p StatusText muster"),
		"remote-fs.target", "ActiveState=active", "NRestarts=0", "127.0.0.2:2380")
}
