package procedures

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// This file has the steps of the procedures that work on data directories.

var earlierEtcd = flag.String("etcd", "",
	"a `directory` with etcd, and etcdutl or etcdctl, of another release; they make the directories that muster imports")

// etcdKind returns the etcd whose directories muster is started on.
func etcdKind() system.Kind {
	if *earlierEtcd == "" {
		return system.Etcd
	}
	return system.Etcd.Program(filepath.Join(*earlierEtcd, "etcd"))
}

// saveSnapshot saves a snapshot of m under the given name, and returns its path.
func (m *member) saveSnapshot(name string) string {
	m.c.Helper()
	m.ctl("snapshot", "save", m.c.path(name))
	return m.c.path(name)
}

// etcdSnapshots returns snapshots of an etcd, in each of which "key" has one of the values.
func (c *cluster) etcdSnapshots(values ...string) (files []string) {
	c.Helper()
	m := c.foundEtcd(1)[0]
	for _, v := range values {
		m.put("key", v)
		files = append(files, m.saveSnapshot(v+".db"))
	}
	m.Kill()
	return files
}

// foundEtcd is like found, but the members run etcd until their kind is changed.
func (c *cluster) foundEtcd(n int, flags ...string) []*member {
	c.Helper()
	all := c.founders(n)
	for _, m := range all {
		m.kind = etcdKind()
		m.start(flags...)
	}
	for _, m := range all {
		m.awaitReady()
	}
	return all
}

// etcdutlRestore runs `etcdutl snapshot restore` with the given arguments.
func (c *cluster) etcdutlRestore(args ...string) {
	c.Helper()
	args = slices.Concat([]string{"snapshot", "restore"}, args)
	if *earlierEtcd == "" {
		_, err := c.tool("etcdutl", args...)
		c.check(err)
		return
	}
	program := filepath.Join(*earlierEtcd, "etcdutl")
	if _, err := os.Stat(program); err != nil {
		program = filepath.Join(*earlierEtcd, "etcdctl")
	}
	c.shell(program + " " + strings.Join(args, " "))
}

// restoreTo restores a snapshot to dir, for m as one of the given members.
func (m *member) restoreTo(dir, file string, all []*member, flags ...string) {
	m.c.Helper()
	m.c.etcdutlRestore(slices.Concat([]string{
		file, "--data-dir=" + dir, "--name=" + m.Name, "--initial-advertise-peer-urls=" + m.PeerURL(), initialCluster(all...),
	}, flags)...)
}

// restoreMemberDir replaces only the subdirectory member by a restored one.
func (m *member) restoreMemberDir(file string, all ...*member) {
	m.c.Helper()
	m.restoreTo(m.Dir+".new", file, all)
	m.c.shell(fmt.Sprintf("rm -r %s/member && mv %[1]s.new/member %[1]s/ && rmdir %[1]s.new", m.Dir))
}

// shell runs a command line, in which muster is the program under test.
func (c *cluster) shell(line string) {
	c.Helper()
	muster, err := system.Muster.Build()
	c.check(err)
	cmd := exec.CommandContext(c.Context(), "sh", "-c", `muster() { "$MUSTER" "$@"; }; `+line)
	cmd.Dir, cmd.Env = c.dir, append(testproc.CleanEnv(os.Environ()), "MUSTER="+muster)
	if out, err := cmd.CombinedOutput(); err != nil {
		c.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// expectRefusal starts m, and checks that it refuses its data directory for the given cause. It
// returns the command lines in the message, by their first word, or their second after "muster".
func (m *member) expectRefusal(cause string, flags ...string) map[string]string {
	m.c.Helper()
	m.start(flags...)
	code, message := m.awaitExit(), testproc.LastError(m.Output())
	if code != 5 || !strings.Contains(message, cause) {
		m.c.Fatalf("%s ended with %d, want 5 and %q:\n%s", m.Name, code, cause, message)
	}
	commands := map[string]string{}
	for _, match := range regexp.MustCompile(`(?m)^  (?:muster )?(\w+) .*$`).FindAllStringSubmatch(message, -1) {
		commands[match[1]] = match[0]
	}
	return commands
}

// awaitLog waits until the log of m contains text.
func (m *member) awaitLog(text string) {
	m.c.Helper()
	m.c.await(m.Name+" logs "+text, func() error {
		if !strings.Contains(m.Output(), text) {
			return fs.ErrNotExist
		}
		return nil
	}, m)
}

// keepsFiles returns a function that checks that a directory has the files that are now below dir, unchanged. It ignores
// the mark that muster adds to the subdirectory member.
func (c *cluster) keepsFiles(dir string) func(now string) {
	sums := func(dir string) map[string]string {
		all := map[string]string{}
		c.check(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			if err == nil && !info.IsDir() && info.Name() != "muster.json" {
				var b []byte
				b, err = os.ReadFile(path)
				all[strings.TrimPrefix(path, dir)] = fmt.Sprintf("%x %v", sha256.Sum256(b), info.ModTime())
			}
			return err
		}))
		return all
	}
	before := sums(dir)
	return func(now string) {
		c.Helper()
		if after := sums(now); !maps.Equal(before, after) {
			c.Fatalf("the files have changed from %v to %v", before, after)
		}
	}
}

func (c *cluster) stopAll(all ...*member) {
	c.Helper()
	for _, m := range all {
		m.Signal(os.Interrupt)
	}
	for _, m := range all {
		m.awaitExit()
	}
}
