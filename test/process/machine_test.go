package process

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	poll "github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// site is a network of machines on which muster is installed as the manual says. The network is a namespace without a
// link to the host, so the machines can have the manual's addresses.
type site struct {
	t        *testing.T
	dir      string
	network  *machine // has the bridge
	machines []*machine
}

// machine has its own network, processes, host name, /etc, /var and /usr/local/bin. The members run on it as the user
// muster. The operator is root, with the umask 027.
type machine struct {
	*site
	name, addr string
	pid        string // of the process that holds the namespaces
	profile    string // shell commands that precede each script of the operator
}

// systemctl stands in for systemd. It takes the command, the user, the umask and the directories from the installed unit.
// Unlike systemd, it doesn't restart a member that has ended. test/deploy/release tests the unit with systemd itself.
const systemctl = `#!/bin/bash
unit() { sed -n "s/^$1=//p" /etc/systemd/system/muster.service; }
running() { kill -0 "$(cat /var/muster.pid)" 2>/dev/null; }
stop() { ! running || kill -"$1" "$(cat /var/muster.pid)"; while running; do sleep 0.05; done; }
start() {
	running && return
	user=$(unit User)
	install -d -o "$user" -g "$user" -m "$(unit StateDirectoryMode)" "/var/lib/$(unit StateDirectory)" "/var/log/$(unit LogsDirectory)"
	cd "$(unit WorkingDirectory)" && umask "$(unit UMask)"
	cat /var/log/journal >>/var/log/earlier
	env -i "$(command -v setpriv)" --reuid "$user" --regid "$user" --init-groups $(unit ExecStart) </dev/null &>/var/log/journal &
	echo $! >/var/muster.pid
}
case $1 in
enable | start) start ;;
stop) stop TERM ;;
kill) stop KILL ;;
restart) stop TERM; start ;;
is-active) running && echo active || { echo inactive; exit 3; } ;;
daemon-reload) ;;
*) exit 1 ;;
esac
`

// newSite installs muster on n machines, m1 at 192.0.2.1 and so on, and starts no member.
func newSite(t *testing.T, n int) (*site, []*machine) {
	depth.Slow(t)
	needRoot(t, "ip", "unshare", "nsenter", "setpriv", "useradd")
	t.Parallel()
	s := &site{t: t, dir: t.TempDir()}
	s.network = s.boot("network", "ip link add lan type bridge; ip link set lan up")
	for range n {
		s.add()
	}
	return s, s.machines
}

// boot creates the namespaces of a machine, and runs a script in them. Their processes end with the test.
func (s *site) boot(name, script string) *machine {
	holder := testproc.Process{Log: filepath.Join(s.dir, name+".log")}
	err := holder.Start("unshare", "--net", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child",
		"bash", "-ec", script+"\necho booted; sleep 1h & wait")
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(holder.Kill)
	eventually(s.t, name+" has booted", func() bool {
		if err := holder.Alive(); err != nil {
			s.t.Fatal(err)
		}
		return strings.Contains(holder.Output(), "booted")
	})
	return &machine{site: s, name: name, pid: fmt.Sprint(holder.PID())}
}

// add boots another machine, and installs muster on it from the archive. All machines share /var/backups, and the
// operator's working directory /var/home.
func (s *site) add() *machine {
	n := len(s.machines) + 1
	name := fmt.Sprint("m", n)
	source, _ := filepath.Abs("../..")
	m := s.boot(name, fmt.Sprintf(`umask 022; cd %[1]q; mkdir -p backups %[2]s; mkdir -p -m 700 home; cd %[2]s
		mkdir -p bin etc/systemd/system var/{backups,home,lib,log} var/archive/contrib
		cp %[3]q var/archive/muster; cp -r %[4]q/contrib/systemd var/archive/contrib
		echo root:x:0:0::/var/home:/bin/sh >etc/passwd; echo root:x:0: >etc/group; echo 127.0.0.1 localhost >etc/hosts
		cat >bin/systemctl <<'END'`+"\n%[5]sEND"+`
		chmod +x bin/systemctl; touch var/muster.pid var/log/journal
		ip link set lo up; echo %[2]s >/proc/sys/kernel/hostname
		mount --bind ../backups var/backups; mount --bind ../home var/home
		mount --bind bin /usr/local/bin; mount --bind etc /etc; mount --rbind var /var`,
		s.dir, name, testproc.Muster(s.t), source, systemctl))
	s.machines = append(s.machines, m)
	run(s.t, "ip", "link", "add", name, "netns", s.network.pid, "type", "veth", "peer", "name", "eth0", "netns", m.pid)
	s.network.run("ip link set " + name + " master lan up")
	m.moveTo(fmt.Sprint("192.0.2.", n))
	// Run the manual's installation commands, except dpkg and tar: /var/archive already has the unpacked files.
	m.run(section(s.t, "docs/operate/install.md", "Install", "dpkg -i", "# dpkg -i", "tar -xf", "cd /var/archive # tar -xf"))
	s.t.Cleanup(func() {
		if s.t.Failed() {
			out, _ := m.try("cat /var/log/earlier /var/log/journal | tail -n 25; muster why")
			s.t.Logf("%s:\n%s", name, out)
		}
	})
	return m
}

// moveTo replaces the machine's address.
func (m *machine) moveTo(addr string) {
	m.addr = addr
	m.run("ip addr flush dev eth0; ip addr add " + addr + "/24 dev eth0; ip link set eth0 up")
	for _, other := range m.machines {
		other.run("ip neigh flush dev eth0")
	}
}

// try runs a script as the operator, and returns all output. The script ends at the first command that fails.
func (m *machine) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	ns := "/proc/" + m.pid + "/ns/"
	cmd := exec.CommandContext(ctx, "nsenter", "--net="+ns+"net", "--mount="+ns+"mnt", "--uts="+ns+"uts", "--pid="+ns+"pid_for_children",
		"bash", "-e", "-o", "pipefail", "-c", "umask 027\n"+m.profile+"\n"+clientCommand.ReplaceAllString(script, "$0 "+longTimeout))
	if m != m.network {
		cmd.Args[len(cmd.Args)-1] = "cd /var/home\n" + cmd.Args[len(cmd.Args)-1]
	}
	cmd.Env, cmd.WaitDelay = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}, attempt
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("on %s: %s\n%w\n%s", m.name, script, err, out)
	}
	return string(out), err
}

// run is like try, but the script must succeed.
func (m *machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatal(err)
	}
	return out
}

// await repeats a script until its output matches the regular expression, and returns the match's last group.
func (m *machine) await(script, pattern string) (group string) {
	m.t.Helper()
	err := poll.Within(patience, func() error {
		out, _ := m.try(script + " || { sleep 0.1; false; }")
		match := regexp.MustCompile(pattern).FindStringSubmatch(out)
		if match == nil {
			return fmt.Errorf("on %s: %s: want %q in:\n%s", m.name, script, pattern, out)
		}
		group = match[len(match)-1]
		return nil
	})
	if err != nil {
		m.t.Fatal(err)
	}
	return group
}

// expect runs a script once. Its output must match the regular expression, whether it succeeds or not. expect returns
// the match's last group.
func (m *machine) expect(script, pattern string) string {
	m.t.Helper()
	out, _ := m.try(script)
	match := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if match == nil {
		m.t.Fatalf("on %s: %s: want %q in:\n%s", m.name, script, pattern, out)
	}
	return match[len(match)-1]
}

// configure restores the packaged configuration, and replaces its line "single: true" with the given settings.
func (m *machine) configure(settings string) {
	m.run("{ grep -vx 'single: true' /var/archive/contrib/systemd/muster.yaml; cat; } >/etc/muster/muster.yaml <<'END'\n" + settings + "\nEND")
}

// listenTo configures only the peer address, the seeds and the given settings. The member then has the default client
// address, 127.0.0.1:2379, like all others.
func (m *machine) listenTo(seeds []*machine, settings ...string) {
	var addrs []string
	for _, seed := range seeds {
		addrs = append(addrs, seed.addr+":2380")
	}
	m.configure(fmt.Sprintf("peer-listen: %s:2380\nseeds: %s\n%s", m.addr, strings.Join(addrs, ","), strings.Join(settings, "\n")))
}

// each runs a script on the machines, one after another.
func each(machines []*machine, script string) {
	for _, m := range machines {
		m.t.Helper()
		m.run(script)
	}
}

// serving waits until the members serve, and have the given number of keys with the prefix "k".
func serving(keys int, machines ...*machine) {
	for _, m := range machines {
		m.t.Helper()
		m.await("muster healthcheck && muster get k --prefix --count-only", fmt.Sprintf(`(?m)^%d$`, keys))
	}
}

// write puts the keys k<from> to k<to>.
func (m *machine) write(from, to int) {
	m.t.Helper()
	m.run(fmt.Sprintf("for i in {%d..%d}; do\nmuster put k$i v\ndone", from, to))
}

// sectionText returns the text of a page of the manual from the given heading to the next.
func sectionText(t *testing.T, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(text), "## "+heading+"\n")
	if !ok {
		t.Fatalf("%s has no section %q", page, heading)
	}
	rest, _, _ = strings.Cut(rest, "\n##")
	return rest
}

// section returns the shell commands of a section of the manual. replacements holds pairs of a placeholder, which
// must occur in the commands, and its value.
func section(t *testing.T, page, heading string, replacements ...string) string {
	t.Helper()
	script := shellCommands(sectionText(t, page, heading))
	for i := 0; i < len(replacements); i += 2 {
		if !strings.Contains(script, replacements[i]) {
			t.Fatalf("%s, %q: the commands lack %q:\n%s", page, heading, replacements[i], script)
		}
	}
	if script == "" {
		t.Fatalf("%s, %q has no commands", page, heading)
	}
	return strings.NewReplacer(replacements...).Replace(script)
}
