package process

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// These tests follow the manual on machines that are set up as its users set them up; see [machine].

const (
	dataDir      = "/var/lib/muster/data"
	unwrappedWhy = `muster why | tr -s '\n ' ' '`
)

// install follows docs/operate/install.md on the machines, which are the first of their site. It doesn't wait for the
// founding.
func install(t *testing.T, ms []*machine) {
	const page = "docs/operate/install.md"
	ms[0].run(section(t, page, "Configure"))
	for _, m := range ms {
		pairs := []string{"listen: 192.0.2.1", "listen: " + m.addr, "//192.0.2.1", "//" + m.addr, "m1", m.name}
		if len(ms) == 2 {
			pairs = append(pairs, ",192.0.2.3:2380", "")
		}
		m.configure(strings.NewReplacer(pairs...).Replace(settingsOf(t, page, "Configure")))
		m.run(section(t, page, "Start", "muster status\n", ""))
		m.profile = "export MUSTER_TOKEN_FILE=/etc/muster/token"
	}
}

// settingsOf returns the last block of YAML in a section of the manual.
func settingsOf(t *testing.T, page, heading string) string {
	return regexp.MustCompile("(?s).*```yaml\n(.*?)```").FindStringSubmatch(sectionText(t, page, heading))[1]
}

// installed follows docs/operate/install.md on three machines, and writes 5 keys.
func installed(t *testing.T) []*machine {
	_, ms := newSite(t, 3)
	install(t, ms)
	serving(0, ms...)
	ms[0].write(1, 5)
	return ms
}

// withDefaults starts a cluster on n machines that have only a peer address and seeds, and writes 5 keys. Its peer ports
// are open, as in a cluster that an earlier release has founded.
func withDefaults(t *testing.T, n int) (*site, []*machine) {
	s, ms := newSite(t, n)
	for _, settings := range []string{"allow-unauthenticated: true", ""} {
		for _, m := range ms {
			m.listenTo(ms, settings)
		}
		each(ms, "systemctl restart muster")
		serving(0, ms...)
	}
	ms[0].write(1, 5)
	serving(5, ms...)
	return s, ms
}

// followWhy waits until `muster why` reports a lost majority, and returns the command that it advises.
func (m *machine) followWhy() string {
	m.t.Helper()
	return m.await(unwrappedWhy, "`(muster recover quorum [^`]*)`")
}

// checkOwner checks that all files of the member belong to the service user.
func (m *machine) checkOwner() {
	m.t.Helper()
	m.expect("find /var/lib/muster ! -user muster -o ! -group muster", "^$")
}

func TestDocumentedCommandsAsInstalled(t *testing.T) {
	t.Parallel()
	for name, procedure := range map[string]func(*testing.T){
		"backup and restore":               backUpAndRestore,
		"snapshot and replacement":         restoreSnapshotAndReplace,
		"upgrade and lost majority":        upgradeAndLoseMajority,
		"witness":                          addWitness,
		"running survivor":                 recoverFromRunningSurvivor,
		"survivor that joined later":       recoverFromUnlistedSurvivor,
		"reused addresses":                 recoverAfterAddressesWereReused,
		"wiped disks":                      recoverBesideWipedDisks,
		"stopped survivor":                 func(t *testing.T) { recoverFromDirectory(t, "quorum") },
		"force-new":                        func(t *testing.T) { recoverFromDirectory(t, "force-new") },
		"standby region":                   promoteStandbyRegion,
		"root writes the data directory":   rootWritesDataDirectory,
		"root owns a file of the member's": rootOwnsFiles,
	} {
		t.Run(name, procedure)
	}
}

func backUpAndRestore(t *testing.T) {
	ms := installed(t)
	const page = "docs/operate/backup.md"
	ms[0].run(section(t, page, "Set it up", "muster backup keygen backup.key", "key=$(muster backup keygen backup.key | grep -o 'age1.*')",
		"age1…", "$key"))
	ms[1].run(section(t, page, "Check them"))
	ms[0].run("muster backup now")
	each(ms, "systemctl stop muster; mv "+dataDir+" "+dataDir+".old")
	ms[0].run(section(t, "docs/operate/backups/restore.md", "Restore by hand"))
	ms[0].checkOwner()
	each(ms, "systemctl start muster")
	serving(5, ms...)
}

func restoreSnapshotAndReplace(t *testing.T) {
	ms := installed(t)
	const page = "docs/operate/backups/snapshots.md"
	ms[0].run(section(t, page, "Save"))
	ms[0].write(6, 7)
	each(ms, "systemctl stop muster; rm -r "+dataDir)
	for _, m := range ms[:2] {
		m.run("muster restore saved.db --name " + m.name + " --data-dir " + dataDir)
	}
	each(ms, "systemctl start muster")
	serving(5, ms...)

	ms[0].run("systemctl kill muster; rm -r " + dataDir + "; systemctl start muster")
	serving(5, ms...)
	ms[1].run(section(t, "docs/operate/security.md", "Clients", "--dir /etc/app", "--dir ."))
}

func upgradeAndLoseMajority(t *testing.T) {
	ms := installed(t)
	const page = "docs/operate/upgrading.md"
	ms[0].run(section(t, page, "Before you start"))
	ms[0].expect(section(t, page, "Go back"), "rollback to release 0.6.0 or later")

	serving(5, ms...)
	each(ms[1:], "systemctl kill muster")
	ms[0].run(ms[0].followWhy())
	for _, m := range ms[1:] {
		m.run("rm -r " + dataDir + "; echo 'join-only: true' >>/etc/muster/muster.yaml; systemctl start muster")
	}
	serving(5, ms...)
}

func addWitness(t *testing.T) {
	_, ms := newSite(t, 3)
	install(t, ms[:2])
	const page, withoutSystemd = "docs/operate/members/witness.md", "muster serve --config /etc/muster/muster.yaml --data-dir " + dataDir
	onMember, onWitness, _ := strings.Cut(section(t, page, "Set it up", withoutSystemd, "", "muster status\n", ""), "scp w.token 192.0.2.3:")
	ms[0].run(onMember)
	ms[2].configure(settingsOf(t, page, "Set it up"))
	ms[2].run(onWitness)
	ms[0].await("muster status", `w +witness`)
	ms[0].await("muster why", "It waits for nothing")

	ms[0].expect("muster token witness w 192.0.2.3:2380 >/dev/null", "is a running member")
	ms[0].run(ms[0].await(unwrappedWhy, "`(muster token revoke [^`]*)`"))
	ms[0].await("muster why", "It waits for nothing")
	ms[1].run("systemctl kill muster")
	ms[0].await("muster put k v", "written at")
}

// The client address 127.0.0.1:2379 of m2 leads to m1 there. The command must still find that m2 has more data.
func recoverFromRunningSurvivor(t *testing.T) {
	_, ms := withDefaults(t, 5)
	ms[0].run("systemctl stop muster")
	ms[1].write(6, 50)
	serving(50, ms[1])
	each(ms[2:], "systemctl kill muster")
	ms[1].followWhy() // as the leader, m2 would send its log to m1
	ms[0].run("systemctl start muster")
	command := ms[0].followWhy()
	ms[0].expect(command, `(?s)m2 has the most data.*Repeat this command on the machine of m2`)
	ms[1].run("kill -STOP $(cat /var/muster.pid)")
	ms[0].expect(command, "m2 runs and may have more data")
	ms[1].run("kill -CONT $(cat /var/muster.pid)")
	ms[1].await(command, `(?s)asked through m2.*re-formed from m2.*Leave m1 running`)
	serving(50, ms[0], ms[1])
}

// m4 has joined while m1 was down, so m1 doesn't list it, and doesn't respond to its requests.
func recoverFromUnlistedSurvivor(t *testing.T) {
	s, ms := withDefaults(t, 3)
	ms[0].run("systemctl stop muster")
	late := s.add()
	late.listenTo(ms, "join-only: true")
	ms[1].await("muster approve "+late.addr+":2380", "may join")
	late.run("systemctl start muster")
	ms[1].write(6, 10)
	serving(10, late)
	each(ms[1:], "systemctl kill muster")
	ms[0].run("systemctl start muster")
	command := ms[0].followWhy()
	ms[0].expect(command, "(?s)m4 has the most data.*First stop m1")
	ms[0].run("systemctl stop muster")
	ms[0].expect(command+" --data-dir "+dataDir, "a node on 192.0.2.4 tries to reach m1")
	late.run(command)
	ms[0].listenTo([]*machine{late}, "join-only: true") // otherwise the two meet only when m4 next probes its seeds
	ms[0].run("systemctl start muster")
	serving(10, ms[0], late)
}

// m1 returns at the address that m2 had, and m2 at that of m3.
func recoverAfterAddressesWereReused(t *testing.T) {
	_, ms := withDefaults(t, 5)
	ms[0].run("systemctl stop muster")
	ms[1].write(6, 10)
	serving(10, ms[1])
	each(ms[1:], "systemctl kill muster")
	for i, m := range []*machine{ms[2], ms[1], ms[0]} {
		m.moveTo([]string{"192.0.2.1", "192.0.2.3", "192.0.2.2"}[i])
	}
	for _, m := range ms[:2] {
		m.listenTo(ms)
		m.run("systemctl start muster")
	}
	command := ms[0].followWhy()
	ms[0].await(command, "m2 has the most data") // until m1 has learned where m2 is, it refuses because of m3's address
	ms[1].await(command, "re-formed from m2")
	serving(10, ms[0], ms[1])
}

// Nodes with empty disks run at the addresses of the lost members. They are no cause for a refusal.
func recoverBesideWipedDisks(t *testing.T) {
	_, ms := withDefaults(t, 3)
	each(ms[1:], "systemctl kill muster; rm -r "+dataDir)
	each(ms[1:], "systemctl start muster")
	ms[1].expect("muster recover quorum", "Run this command on a member that still has its data")
	ms[0].expect(ms[0].followWhy(), `(?s)Could not ask m2: a node without its data runs at 192.0.2.2:2380.*re-formed from m1`)
	serving(5, ms...)
}

// The operator re-forms the cluster from the directory of m1. m2 returns with later writes, and the operator runs each
// command that is printed.
func recoverFromDirectory(t *testing.T, how string) {
	_, ms := withDefaults(t, 3)
	ms[0].run("systemctl stop muster")
	ms[1].write(6, 7)
	serving(7, ms[1])
	each(ms[1:], "systemctl kill muster")
	ms[0].run("muster recover inspect --data-dir " + dataDir)
	ms[0].run(fmt.Sprintf("muster recover %s --data-dir %s --cluster muster", how, dataDir))
	ms[0].checkOwner()
	ms[0].run("systemctl start muster")
	serving(5, ms[0])

	ms[1].run("systemctl start muster")
	ms[1].await("systemctl is-active muster", "inactive")
	rejoin := ms[1].expect("cat /var/log/journal", "`(muster recover rejoin --data-dir) DIR`")
	writes := ms[1].expect(rejoin+" "+dataDir, "muster recover writes .*")
	ms[1].expect(writes, `^Writes after revision 6:\n7 PUT "k6" "v"\n8 PUT "k7" "v"\n$`)
	ms[1].checkOwner()
	ms[1].run("systemctl start muster")
	serving(5, ms[1])
}

func promoteStandbyRegion(t *testing.T) {
	_, ms := newSite(t, 6)
	east, west := ms[:3], ms[3:]
	for i := range east {
		east[i].listenTo(east, "zone: east", "allow-unauthenticated: true")
		west[i].listenTo(east, "zone: west", "join-only: true", "allow-unauthenticated: true")
	}
	each(east, "systemctl start muster")
	serving(0, east...)
	east[0].run("muster policy set voter-zones=east")
	each(west, "systemctl start muster")
	east[0].write(1, 5)
	serving(5, west...)
	west[0].await("muster members", `(?s)m5.*m6|m6.*m5`)
	each(east, "systemctl kill muster")
	const page = "docs/operate/members/regions.md"
	west[0].await(strings.TrimSpace(section(t, page, "Promote the standby region", "--endpoint d:2379", "", "# a dry run without --cluster", "")),
		`(?s)re-formed from m4.*Leave m5, m6 running`)
	serving(5, west...)
	each(east, "systemctl start muster")
	west[0].await("muster status", `(?s)voter.*voter`)
}

// Each command that writes a data directory leaves all its files to the service user.
func rootWritesDataDirectory(t *testing.T) {
	_, ms := newSite(t, 1)
	m := ms[0]
	m.run("systemctl start muster")
	serving(0, m)
	m.write(1, 5)
	m.run("muster snapshot save saved.db")
	const serve = "muster serve --config /etc/muster/muster.yaml 2>/dev/null & until muster healthcheck; do sleep 0.1; done; kill $!; wait $!"
	for _, script := range []string{
		serve,
		"muster snapshot save stopped.db --data-dir DIR",
		"rm DIR/LOCK; muster recover inspect --data-dir DIR",
		"muster restore DIR --name m1 --data-dir DIR",
		"find DIR -mindepth 1 -delete; muster restore saved.db --name m1 --data-dir DIR",
		"rm -r DIR; mkdir DIR; muster restore saved.db --name m1 --data-dir DIR",
		"rm -r DIR; muster restore saved.db --name m1 --data-dir /var/lib/muster/a/b; mv /var/lib/muster/a/b DIR",
		"rm -r DIR; ln -s $(command -v muster) etcdutl; ./etcdutl snapshot restore saved.db --data-dir DIR",
		"muster export-etcd --data-dir DIR --initial-cluster m1=http://127.0.0.1:2380 --wal-dir /var/lib/muster/wal\n" +
			"muster restore DIR --wal-dir /var/lib/muster/wal --name m1 --data-dir DIR",
	} {
		m.run("systemctl stop muster\n" + strings.ReplaceAll(script, "DIR", dataDir))
		m.checkOwner()
		m.run("systemctl start muster")
		serving(5, m)
	}
	// The operator's own files keep their owner.
	m.run("systemctl stop muster; cp saved.db " + dataDir + "; muster recover force-new --yes --data-dir " + dataDir)
	m.expect("stat -c %U "+dataDir+"/saved.db", "^root\n$")
}

// A member that can't use its files says whose they are, and prints a command that helps.
func rootOwnsFiles(t *testing.T) {
	_, ms := newSite(t, 1)
	m := ms[0]
	m.run("systemctl start muster")
	serving(0, m)
	m.write(1, 5)
	m.run("muster snapshot save saved.db")
	for _, script := range []string{
		"chown root:root DIR/state",
		"chown root:root DIR/LOCK; chmod 644 DIR/LOCK",
		"chown -R root:root DIR/machine",
		"ln -s $(command -v muster) etcdutl; ./etcdutl snapshot restore saved.db --data-dir new; mv new/member DIR",
		"cp -r DIR DIR.copy; rm -r DIR; mv DIR.copy DIR",
		"muster serve --config /etc/muster/muster.yaml 2>/dev/null & until muster healthcheck; do sleep 0.1; done; kill -9 $!; wait",
	} {
		m.run("systemctl stop muster\n" + strings.ReplaceAll(script, "DIR", dataDir) + "\nsystemctl start muster")
		m.await("systemctl is-active muster", "inactive")
		m.run(m.expect("cat /var/log/journal", `belongs to user root, but .* run as root: (chown -R muster:muster `+dataDir+`)\n`))
		m.expect("grep -c 'disk failed' /var/log/journal", "^0\n$")
		m.run("systemctl start muster")
		serving(5, m)
	}
}
