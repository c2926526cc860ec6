package scenario_test

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// stepCounter adds step for each command.
type stepCounter struct {
	hashedCounter
	step int64
}

func (c stepCounter) Apply([]byte) statemachine.Result {
	time.Sleep(c.applyTime)
	return c.n.Add(c.step)
}

// storedCounter keeps its count and its index in a file.
type storedCounter struct {
	statemachine.Machine
	state stepCounter
	path  string
}

func (s *storedCounter) Hash() (uint64, error) { return s.state.Hash() }

func (s *storedCounter) Open(dir string) (applied uint64, err error) {
	s.path = filepath.Join(dir, "count")
	var count int64
	if b, _ := os.ReadFile(s.path); len(b) > 0 {
		_, err = fmt.Sscan(string(b), &applied, &count)
	}
	s.state.n.Store(count)
	return applied, err
}

func (s *storedCounter) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	results, err := s.Machine.Apply(through, entries)
	return results, errors.Join(err, os.WriteFile(s.path, fmt.Append(nil, through, s.state.n.Load()), 0o600))
}

// stepProgram describes the program with which members start.
type stepProgram struct {
	step      int64
	drift     int64 // is added to step at each start
	version   int
	logBytes  int64
	applyTime time.Duration
	onDisk    bool
	dir       string // replaces the data directory
}

func (p *stepProgram) options(founders int) mustertest.Options {
	return mustertest.Options{
		Founders: founders,
		Machine: func(string) statemachine.Machine {
			p.step += p.drift
			state := stepCounter{hashedCounter{counter: &counter{applyTime: p.applyTime}}, p.step}
			if p.onDisk {
				return &storedCounter{Machine: statemachine.InMemory(state), state: state}
			}
			return statemachine.InMemory(state)
		},
		Config: func(_ string, cfg *muster.Config) {
			cfg.HashInterval, cfg.AppVersion, cfg.SnapshotLogBytes = time.Second, p.version, p.logBytes
			cfg.DataDir = cmp.Or(p.dir, cfg.DataDir)
		},
	}
}

func hashesPath(c *mustertest.Cluster) string { return filepath.Join(c.Dir("n1"), "state-hashes") }

// wantRefusedReplay restarts n1 twice, and checks that it stops before it serves a read.
func wantRefusedReplay(t *testing.T, c *mustertest.Cluster) {
	t.Helper()
	for range 2 {
		c.Restart("n1")
		n1 := c.Member("n1")
		if err := n1.Ready(within(t, time.Minute)); !errors.Is(err, muster.ErrStopped) {
			t.Fatalf("Ready: %v", err)
		}
		<-n1.Done()
		if !errors.Is(n1.Err(), muster.ErrData) || !why(n1, "replay_differs", "AppVersion", "state-hashes") {
			t.Fatalf("got %v", n1.Why())
		}
	}
}

func wantNextCount(t *testing.T, c *mustertest.Cluster, want int64) {
	t.Helper()
	c.Ready(t.Context())
	got, err := c.Member("n1").Propose(within(t, time.Minute), []byte("x"))
	if got != want || !noneSays(c, "replay_differs") {
		t.Fatalf("got %v, %v, want %d\n%s", got, err, want, c.Describe())
	}
}

func TestChangedApplyIsRefused(t *testing.T) {
	depth.Slow(t)
	for _, founders := range []int{1, 3} {
		t.Run(fmt.Sprint(founders), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				p := &stepProgram{step: 1}
				c := startCluster(t, p.options(founders))
				proposeMany(t, c.Member("n1"), "x", 40, 512<<10)
				if founders > 1 {
					time.Sleep(2 * time.Second) // the members agree
				}
				// A snapshot is due during the replay, which raft passes on in several parts.
				*p = stepProgram{step: 2, logBytes: 16 << 10, applyTime: 50 * time.Millisecond}
				wantRefusedReplay(t, c)
				*p = stepProgram{step: 1}
				c.Restart()
				wantNextCount(t, c, 41)
			})
		})
	}
}

func TestChangedApplyIsRefusedAfterAPowerFailure(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		p := &stepProgram{step: 1, onDisk: true}
		c := startCluster(t, p.options(1))
		wantNextCount(t, c, 1)
		time.Sleep(2 * time.Second)
		c.ReplaceDir("n1", c.CopyDir("n1"))
		if err := os.Truncate(filepath.Join(c.Dir("n1"), "machine", "count"), 0); err != nil { // it was never synced
			t.Fatal(err)
		}
		p.step = 2
		wantRefusedReplay(t, c)
		p.step = 1
		c.Restart()
		wantNextCount(t, c, 2)
	})
}

func TestChangedApplyCanBeAccepted(t *testing.T) {
	for name, accept := range map[string]func(*stepProgram, string) error{
		"version":      func(p *stepProgram, _ string) error { p.version = 2; return nil },
		"deleted file": func(_ *stepProgram, path string) error { return os.Remove(path) },
		"damaged file": func(_ *stepProgram, path string) error { return os.Truncate(path, 70) },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				p := &stepProgram{step: 1}
				c := startCluster(t, p.options(1))
				wantNextCount(t, c, 1)
				p.step = 2
				wantRefusedReplay(t, c)
				if err := accept(p, hashesPath(c)); err != nil {
					t.Fatal(err)
				}
				c.Restart()
				wantNextCount(t, c, 4)
				p.step = 3
				wantRefusedReplay(t, c)
			})
		})
	}
}

func TestMembersThatNeverAgreedStart(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, (&stepProgram{drift: 1}).options(3))
		for _, runs := range []time.Duration{0, 3 * time.Second, 3 * time.Second} {
			propose(t, c.Member("n1"), "x")
			time.Sleep(runs)
			c.Restart()
			c.Ready(t.Context())
			if why(c.Member("n1"), "replay_differs") != (runs == 0) {
				t.Errorf("after a run of %v\n%s", runs, c.Describe())
			}
		}
	})
}

func TestSavedHashesRaiseNoFalseAlarm(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		must := func(_ any, err error) {
			if t.Helper(); err != nil {
				t.Fatal(err)
			}
		}
		c := startCluster(t, (&stepProgram{step: 1, logBytes: 16 << 10}).options(3))
		wantNextCount(t, c, 1)
		time.Sleep(2 * time.Second)
		c.Crash("n1")
		c.Ready(t.Context())
		for range 10 { // n1 will need a snapshot
			proposeMany(t, c.Member("n2"), "x", 1, 20<<10)
			time.Sleep(time.Second)
		}
		c.Start("n1")
		wantNextCount(t, c, 12)
		c.Restart()
		wantNextCount(t, c, 13)
		c.Crash()
		must(muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{Cluster: "muster"}))
		c.Start("n1")
		wantNextCount(t, c, 14)
		must(c.Member("n1").Backup(t.Context(), io.Discard))

		// The log loses its end, and a release that leaves the file alone writes other entries there.
		earlier := c.CopyDir("n1")
		wantNextCount(t, c, 15)
		c.Crash()
		hashes, err := os.ReadFile(hashesPath(c))
		must(hashes, err)
		c.ReplaceDir("n1", earlier)
		for count := range int64(2) {
			must(nil, os.WriteFile(hashesPath(c), hashes, 0o600))
			c.Start("n1")
			wantNextCount(t, c, 15+count)
			c.Crash()
		}
	})
}

// Each run is a process of its own, and another argument stands for another program.
func TestOnlyAChangedProgramIsRefused(t *testing.T) {
	if dir := os.Getenv("REPLAY_DIR"); dir != "" {
		inVirtualTime(t, func(t *testing.T) {
			c := mustertest.New(t, (&stepProgram{step: int64(len(os.Getenv("REPLAY_STEP"))), dir: dir}).options(1))
			c.Start()
			n1 := c.Member("n1")
			_, err := n1.Propose(t.Context(), []byte("x"))
			time.Sleep(time.Second)
			fmt.Printf("runs: %t, reports: %t\n", err == nil, why(n1, "replay_differs"))
		})
		return
	}
	t.Parallel()
	dir := t.TempDir()
	for i, run := range []struct{ program, step, want string }{
		{"a", "+", "runs: true, reports: false"},
		{"b", "++", "runs: false, reports: true"},
		{"c", "+", "runs: true, reports: false"},
		{"c", "++", "runs: true, reports: true"}, // not deterministic
		{"d", "+", "runs: true, reports: false"}, // the fix
	} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", run.program)
		cmd.Env = append(os.Environ(), "REPLAY_DIR="+dir, "REPLAY_STEP="+run.step)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), run.want) {
			t.Fatalf("run %d: %v: want %q, got\n%s", i, err, run.want, out)
		}
	}
}

// unsavableCounter is a stepCounter whose snapshots fail.
type unsavableCounter struct{ stepCounter }

func (unsavableCounter) Save(io.Writer) error { return statemachine.ErrUnsavable }

// A fix to a state machine that can't save its state usually changes the state's hash. The fixed program must start
// and must not count as diverged, because the operator can't go back to the faulty one.
func TestCorrectionOfAnUnsavableStateIsAccepted(t *testing.T) {
	for version := range 2 {
		subtestInVirtualTime(t, fmt.Sprint("version ", version), func(t *testing.T) {
			p := &stepProgram{step: 1, logBytes: 16 << 10}
			opt := p.options(3)
			corrected := opt.Machine
			opt.Machine = func(name string) statemachine.Machine {
				if p.step == 1 {
					return statemachine.InMemory(unsavableCounter{stepCounter{hashedCounter{counter: &counter{}}, 1}})
				}
				return corrected(name)
			}
			c := startCluster(t, opt)
			propose(t, c.Member("n1"), "x")
			time.Sleep(3 * time.Second) // the members agree before the first snapshot fails
			proposeMany(t, c.Member("n1"), "x", 2, 16<<10)
			time.Sleep(time.Second)
			p.step, p.version = 2, version
			for _, name := range c.Running() {
				c.Restart(name)
				c.Ready(t.Context())
				if time.Sleep(5 * time.Second); !noneSays(c, reasoncode.StateDiffers) {
					t.Fatal(c.Describe())
				}
			}
			wantNextCount(t, c, 8)
		})
	}
}
