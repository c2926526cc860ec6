package cli

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/statemachine"
)

// commandLines is a state in memory that has each command on a line.
type commandLines struct{ text []byte }

func (l *commandLines) Apply(command []byte) statemachine.Result {
	l.text = append(append(l.text, command...), '\n')
	return nil
}

func (l *commandLines) Save(w io.Writer) error { _, err := w.Write(l.text); return err }

func (l *commandLines) Load(r io.Reader) (err error) { l.text, err = io.ReadAll(r); return err }

// ownDatabase keeps its files in a subdirectory db, as a program with its own Pebble may, and as a kv.Store does in
// snapshots.
type ownDatabase struct{ mustertest.Journal }

func (m *ownDatabase) Open(dir string) (uint64, error) {
	_ = os.Mkdir(filepath.Join(dir, "db"), 0o700)
	return m.Journal.Open(filepath.Join(dir, "db"))
}

func (m *ownDatabase) Checkpoint(dir string) error {
	_ = os.Mkdir(filepath.Join(dir, "db"), 0o700)
	return m.Journal.Checkpoint(filepath.Join(dir, "db"))
}

func (m *ownDatabase) Restore(dir string, through uint64) error {
	return m.Journal.Restore(filepath.Join(dir, "db"), through)
}

// wrappedStore has the files of a kv.Store, but may have other commands.
type wrappedStore struct{ *kv.Store }

// fingerprint describes the names and the content of all files in dir.
func fingerprint(t *testing.T, dir string) (all string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var b []byte
		if err == nil && !e.IsDir() {
			b, err = os.ReadFile(path)
		}
		all += fmt.Sprintf("%s %x\n", path, sha256.Sum256(b))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// serverWords matches words that apply only to the server, and would confuse the operator of another program.
var serverWords = regexp.MustCompile(`(?i)\bkeys?\b|revision|muster serve|etcd|--join-only|backups|snapshot save|recover writes`)

// recoverProgram runs `muster recover` on a network where c's running members respond. Its output must have the wanted
// text, and no words of the server.
func recoverProgram(t *testing.T, c *mustertest.Cluster, want cmdline.ExitCode, text string, args ...string) {
	t.Helper()
	code, stdout, stderr := runOnNetwork(c.Config("operator").Network, nil, append([]string{"recover"}, args...))
	t.Logf("muster recover %s\n%s%s", strings.Join(args, " "), stderr, stdout)
	out := strings.ReplaceAll(stdout+stderr, filepath.Dir(c.Dir("n1")), "")
	if code != want || !strings.Contains(out, text) || serverWords.MatchString(out) {
		t.Fatalf("exit %d, want %d and %q without %q", code, want, text, serverWords.FindString(out))
	}
}

func proposeAll(t *testing.T, m *mustertest.Member, commands ...string) {
	t.Helper()
	for _, command := range commands {
		if _, err := m.Propose(t.Context(), []byte(command)); err != nil {
			t.Fatal(err)
		}
	}
}

// expectCommands checks that all running members have applied these commands, and no others.
func expectCommands(t *testing.T, c *mustertest.Cluster, want string) {
	t.Helper()
	c.Ready(t.Context())
	c.Agree(t.Context())
	var got []string
	for _, command := range c.Member(c.Running()[0]).Journal().Commands() {
		got = append(got, command.Command)
	}
	if strings.Join(got, " ") != want {
		t.Fatalf("the commands are %q, want %q", got, want)
	}
}

func awaitError(t *testing.T, c *mustertest.Cluster, name string, want error) {
	t.Helper()
	c.Until(t.Context(), name+" stops", func() bool { return errors.Is(c.Member(name).Err(), want) })
	c.Crash(name)
}

// A subcommand of muster must not change the data directory of a program that embeds the library, unless it re-forms
// the cluster. No subcommand may apply that program's log to the server's state machine.
func TestCommandsLeaveTheDirectoryOfAProgramUnchanged(t *testing.T) {
	put, err := kv.EncodePut(&pb.PutRequest{Key: []byte("k")})
	if err != nil {
		t.Fatal(err)
	}
	for name, x := range map[string]struct {
		machine  func() statemachine.Machine
		snapshot bool
		earlier  bool // it is also recognized without the file "program", which earlier releases don't write
	}{
		"in memory":              {func() statemachine.Machine { return statemachine.InMemory(&commandLines{}) }, false, true},
		"in memory and snapshot": {func() statemachine.Machine { return statemachine.InMemory(&commandLines{}) }, true, true},
		"own database":           {func() statemachine.Machine { return &ownDatabase{} }, true, true},
		"wrapped store":          {func() statemachine.Machine { return wrappedStore{kv.New(kv.Options{})} }, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := mustertest.New(t, mustertest.Options{Founders: 1, Machine: func(string) statemachine.Machine { return x.machine() }})
			c.Start()
			c.Ready(t.Context())
			proposeAll(t, c.Member("n1"), string(put))
			if x.snapshot {
				if err := c.Member("n1").TakeSnapshot(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			c.Crash()
			dir, file := c.Dir("n1"), filepath.Join(t.TempDir(), "file")
			etcd := "serve --etcd-flags --name n1 --listen-client-urls http://127.0.0.1:0 --advertise-client-urls http://127.0.0.1:0 " +
				"--listen-peer-urls http://127.0.0.1:0"
			serve := "serve --name n1 --single --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0"
			for {
				before := fingerprint(t, dir)
				for _, line := range []string{
					serve, serve + " --witness", etcd, etcd + " --force-new-cluster",
					"snapshot save " + file, "snapshot save -", "export-etcd", "recover writes", "recover writes --after 1",
					"recover force-new --yes --bump-revision 5",
				} {
					code, _, stderr := runMuster(nil, append(strings.Fields(line), "--data-dir", dir)...)
					if code == cmdline.ExitOK || !strings.Contains(stderr, "a program that embeds the library") || fingerprint(t, dir) != before {
						t.Fatalf("muster %s: exit %d: %s", line, code, stderr)
					}
				}
				_, err := server.Start(t.Context(), server.Config{Listen: "127.0.0.1:0", Node: c.Config("n1")})
				if !errors.Is(err, muster.ErrData) || fingerprint(t, dir) != before {
					t.Fatalf("server.Start: %v", err)
				}
				if !x.earlier || os.Remove(filepath.Join(dir, "program")) != nil {
					return
				}
			}
		})
	}
}

// The server's command is added by default only if the directory is known to have the server's state machine.
func TestRevisionIsRaisedOnlyForAKnownStore(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Machine: func(string) statemachine.Machine { return kv.New(kv.Options{}) }})
		c.Start()
		c.Ready(t.Context())
		c.Crash()
		dir := c.Dir("n1")
		expect := func(program filekind.Program, want string, args ...string) {
			t.Helper()
			_, _, stderr := runOnNetwork(c.Config("operator").Network, nil, append([]string{"recover", "quorum", "--data-dir", dir}, args...))
			if got := filekind.ProgramOf(fsys.OS, dir); got != program || !strings.Contains(stderr, want) {
				t.Fatalf("the program is %q, want %q, and the text %q:\n%s", got, program, want, stderr)
			}
		}
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		const raised, undecided = "The revision is raised", "doesn't record whether it is a server's"
		expect(filekind.StoreProgram, raised)
		must(os.Remove(filepath.Join(dir, "program"))) // as from an earlier release
		expect(filekind.UnknownProgram, undecided)
		expect(filekind.UnknownProgram, raised, "--bump-revision", "7")
		must(os.Mkdir(filepath.Join(dir, "reserve"), 0o700)) // as from a server of an earlier release
		expect(filekind.ServerProgram, raised)
		must(os.WriteFile(filepath.Join(dir, "program"), []byte("damaged"), 0o600))
		expect(filekind.UnknownProgram, undecided)
		must(errors.Join(os.Remove(filepath.Join(dir, "program")), os.RemoveAll(filepath.Join(dir, "machine"))))
		expect(filekind.ServerProgram, raised)
	})
}

func TestProgramRecoversFromOneSurvivor(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		joins := map[string]bool{}
		c := mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) { cfg.JoinOnly = joins[name] }})
		c.Start()
		c.Ready(t.Context())
		proposeAll(t, c.Member("n1"), "a")
		c.Agree(t.Context())
		c.Crash("n1")
		proposeAll(t, c.Leader(t.Context()), "lost")
		c.Agree(t.Context())
		dir := c.Dir("n1")
		recoverProgram(t, c, cmdline.ExitFailed, "Stop all members", "quorum", "--data-dir", dir, "--yes")
		c.Crash()

		before := fingerprint(t, dir)
		recoverProgram(t, c, cmdline.ExitOK, "embeds the library", "inspect", "--data-dir", dir)
		recoverProgram(t, c, cmdline.ExitUsage, "To confirm", "force-new", "--data-dir", dir)
		recoverProgram(t, c, cmdline.ExitUsage, "first run this command on its directory too", "quorum", "--data-dir", dir)
		if fingerprint(t, dir) != before {
			t.Fatal("a dry run has changed the directory")
		}
		// Interrupt the command between its two writes: the state is saved, but the log is unchanged.
		old := c.CopyDir("n1")
		recoverProgram(t, c, cmdline.ExitOK, "Config.JoinOnly", "quorum", "--data-dir", dir, "--cluster", "muster")
		log := filepath.Join(dir, "log")
		if err := errors.Join(os.RemoveAll(log), os.Rename(filepath.Join(old, "log"), log)); err != nil {
			t.Fatal(err)
		}
		recoverProgram(t, c, cmdline.ExitFailed, "was re-formed from n1 already", "quorum", "--data-dir", dir, "--yes")
		c.Start("n1")
		expectCommands(t, c, "a")

		c.Wipe("n2")
		joins["n2"] = true
		c.Start("n2", "n3")
		awaitError(t, c, "n3", muster.ErrOldGeneration)
		recoverProgram(t, c, cmdline.ExitOK, "before-generation-1", "rejoin", "--data-dir", c.Dir("n3"))
		c.Start("n3")
		c.Ready(t.Context())
		proposeAll(t, c.Member("n3"), "b")
		expectCommands(t, c, "a b")
	})
}

func TestProgramRecoversFromTheBestSurvivor(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Founders: 5})
		c.Start()
		c.Ready(t.Context())
		c.Crash("n1")
		proposeAll(t, c.Leader(t.Context()), "a")
		c.Agree(t.Context())
		c.Crash()
		args := []string{"quorum", "--yes", "--data-dir", c.Dir("n1"), "--data-dir", c.Dir("n2")}
		recoverProgram(t, c, cmdline.ExitFailed, "3 of 5 voters have their data", append(args, "--data-dir", c.Dir("n3"))...)
		recoverProgram(t, c, cmdline.ExitOK, "is re-formed from n2", args...)
		recoverProgram(t, c, cmdline.ExitFailed, "was re-formed from n2 already", args...)
		c.Start("n2")
		for _, name := range []string{"n1", "n3"} { // n3 was not compared
			c.Start(name)
			awaitError(t, c, name, muster.ErrNeedsRepair)
			c.Start(name)
		}
		expectCommands(t, c, "a")
	})
}

// A duplicate cluster has all its voters, but the command must re-form it all the same.
func TestProgramKeepsItsDuplicateCluster(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Founders: 1})
		c.Start("n1", "n2", "n3")
		if err := c.Member("n2").WaitForVoters(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		c.Wipe("n1")
		c.Isolate("n1")
		c.Start("n1")
		c.Ready(t.Context(), "n1")
		proposeAll(t, c.Member("n1"), "a")
		c.Heal()
		c.Until(t.Context(), "n1 halts", func() bool {
			return strings.Contains(fmt.Sprint(mustertest.Reasons(c.Member("n1").Why())), reasoncode.ConflictFoundedAgain)
		})
		c.Crash()
		recoverProgram(t, c, cmdline.ExitOK, "is re-formed from n1", "quorum", "--data-dir", c.Dir("n1"), "--yes")
		c.Start("n1")
		expectCommands(t, c, "a")
	})
}

func TestProgramRecoversFromDifferentLogs(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{})
		c.Start()
		c.Ready(t.Context())
		leader := c.Leader(t.Context()).Name
		behind, holder := c.Others(leader)[0], c.Others(leader)[1]
		c.Crash(behind)
		old := c.CopyDir(leader)
		proposeAll(t, c.Member(leader), "a", "b", "c")
		c.Agree(t.Context())
		c.Isolate(holder)
		c.ReplaceDir(leader, old)
		c.Start(leader, behind)
		c.Ready(t.Context(), leader, behind)
		proposeAll(t, c.Member(leader), "other")
		c.Heal()
		time.Sleep(15 * time.Second)
		c.Crash()
		recoverProgram(t, c, cmdline.ExitData, "take that member", "quorum", "--yes", "--data-dir", c.Dir(leader))
		recoverProgram(t, c, cmdline.ExitOK, "is re-formed from "+holder,
			"quorum", "--yes", "--data-dir", c.Dir("n1"), "--data-dir", c.Dir("n2"), "--data-dir", c.Dir("n3"))
		c.Wipe(leader)
		c.Wipe(behind)
		c.Start()
		expectCommands(t, c, "a b c")
	})
}

func TestRecoverQuorumExplainsTheEndpointOfAProgram(t *testing.T) {
	var routes *admin.Routes
	c := mustertest.New(t, mustertest.Options{Founders: 1, Config: func(_ string, cfg *muster.Config) { routes = admin.Attach(cfg) }})
	c.Start()
	c.Ready(t.Context())
	web := httptest.NewServer(routes.ReadWrite(c.Member("n1").Node))
	defer web.Close()
	code, _, stderr := runMuster(nil, "recover", "quorum", "--yes", "--endpoint", web.URL)
	if code != cmdline.ExitFailed || !strings.Contains(stderr, "muster recover quorum --data-dir DIR") || serverWords.MatchString(stderr) {
		t.Errorf("exit %d: %s", code, stderr)
	}

	// The server doesn't start on a restored directory of the program either.
	var backup bytes.Buffer
	_, err := c.Member("n1").Backup(t.Context(), &backup)
	dir := t.TempDir()
	if err == nil {
		_, err = muster.RestoreFrom(dir, muster.RestoreOptions{Name: "n1"}, &backup)
	}
	if program := filekind.ProgramOf(fsys.OS, dir); err != nil || !program.IsForeign() {
		t.Errorf("restore: %v; its program is %q", err, program)
	}
}
