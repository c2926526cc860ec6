package scenario_test

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

// These tests take the steps that Node.Why and the errors advise, as the operator of a program would.

// adder is a program in which each command adds one to a sum. On the members in extra, a fault makes it add more.
type adder struct {
	typed bool
	extra map[string]int64
	plain map[string]*counter

	replicas map[string]*typed.Replica[total, int64, int64]
}

type total struct{ Sum int64 }

type faultyCounter struct {
	hashedCounter
	extra int64
}

func (c faultyCounter) Apply([]byte) statemachine.Result { return c.n.Add(1 + c.extra) }

// withEachAdder runs a test with a program on package typed, and with one on a plain state machine.
func withEachAdder(t *testing.T, test func(t *testing.T, p *adder)) {
	for name, isTyped := range map[string]bool{"typed": true, "plain": false} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			test(t, &adder{typed: isTyped, plain: map[string]*counter{}, replicas: map[string]*typed.Replica[total, int64, int64]{}})
		})
	}
}

func (p *adder) options(t *testing.T, founders int) mustertest.Options {
	return hashEvery(time.Second, mustertest.Options{
		Founders: founders,
		Machine: func(name string) statemachine.Machine {
			extra := p.extra[name]
			if !p.typed {
				p.plain[name] = &counter{}
				return statemachine.InMemory(faultyCounter{hashedCounter{counter: p.plain[name]}, extra})
			}
			r, err := typed.New(func(s *total, by int64, _ typed.Info) (int64, error) {
				s.Sum += by + extra
				return s.Sum, nil
			}, nil)
			if err != nil {
				t.Fatal(err)
			}
			p.replicas[name] = r
			return r.Machine()
		},
		Start: func(m *mustertest.Member) func() {
			if p.typed {
				p.replicas[m.Name].Attach(m.Node)
			}
			return nil
		},
	})
}

func (p *adder) add(t *testing.T, m *mustertest.Member) {
	t.Helper()
	if !p.typed {
		propose(t, m, "x")
	} else if _, err := p.replicas[m.Name].Submit(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
}

// expect checks that all running members have the given sum, and keep agreeing.
func (p *adder) expect(t *testing.T, c *mustertest.Cluster, want int64) {
	t.Helper()
	c.Ready(t.Context())
	time.Sleep(5 * time.Second)
	for _, name := range c.Running() {
		var got int64
		if p.typed {
			p.replicas[name].ReadStale(func(s *total) { got = s.Sum })
		} else {
			got = p.plain[name].n.Load()
		}
		if got != want || !noneSays(c, reasoncode.StateDiffers) {
			t.Fatalf("%s has the sum %d, want %d\n%s", name, got, want, c.Describe())
		}
	}
}

// restore starts a new cluster of the fixed program from a backup.
func (p *adder) restore(t *testing.T, backup *bytes.Buffer) *mustertest.Cluster {
	t.Helper()
	p.extra = nil
	c := mustertest.New(t, p.options(t, 3))
	if _, err := muster.RestoreFrom(c.Dir("n1"), muster.RestoreOptions{Name: "n1"}, backup); err != nil {
		t.Fatal(err)
	}
	c.Start()
	return c
}

// startOnCopy re-forms a copy of a stopped member's directory, and starts the program on it, apart from the cluster.
func (p *adder) startOnCopy(t *testing.T, from *mustertest.Cluster, name string) *mustertest.Cluster {
	t.Helper()
	c := mustertest.New(t, p.options(t, 3))
	c.ReplaceDir(name, from.CopyDir(name))
	if _, err := muster.ForceNew(c.Dir(name), muster.ForceNewOptions{Outdated: true}); err != nil {
		t.Fatal(err)
	}
	c.Start(name)
	return c
}

// backUpAtOnce calls ForceBackup. It checks that the result and a restore report the doubt, or none if doubt is "".
func backUpAtOnce(t *testing.T, m *mustertest.Member, doubt string) *bytes.Buffer {
	t.Helper()
	var backup bytes.Buffer
	info, err := m.ForceBackup(within(t, time.Second), &backup)
	if err != nil || !strings.Contains(info.Doubt, doubt) || doubt == "" && info.Doubt != "" {
		t.Fatalf("%+v, %v; want the doubt %q", info, err, doubt)
	}
	r, err := muster.RestoreFrom(t.TempDir(), muster.RestoreOptions{Name: "a"}, bytes.NewReader(backup.Bytes()))
	if err != nil || r.Doubt != info.Doubt {
		t.Fatalf("the restore returned %+v, %v; want the doubt %q", r, err, info.Doubt)
	}
	return &backup
}

// expectRefusedBackup checks that Backup is refused at once, with the given code.
func expectRefusedBackup(t *testing.T, m *mustertest.Member, code string) {
	t.Helper()
	_, err := m.Backup(within(t, time.Second), io.Discard)
	if refused, ok := errors.AsType[*muster.RefusedError](err); !ok || refused.Code != code {
		t.Fatalf("backup of %s: %v, want the code %s", m.Name, err, code)
	}
}

// diverge returns a cluster whose members have applied one command with the given faults, and report that.
func (p *adder) diverge(t *testing.T, extra map[string]int64, words string) *mustertest.Cluster {
	t.Helper()
	p.extra = extra
	c := startCluster(t, p.options(t, 3))
	p.add(t, c.Member("n1"))
	c.Until(t.Context(), "all notice it", func() bool { return allSay(c, reasoncode.StateDiffers, words) })
	for _, r := range c.Member("n1").Why() {
		if r.Code == reasoncode.StateDiffers && !strings.HasPrefix(r.WayOut, "don't restart any member yet") {
			t.Fatalf("the advice is: %s", r.WayOut)
		}
	}
	return c
}

func TestAdviceKeepsTheChosenStateWithoutAMajority(t *testing.T) {
	withEachAdder(t, func(t *testing.T, p *adder) {
		c := p.diverge(t, map[string]int64{"n1": 10, "n2": 20}, "no majority")
		expectRefusedBackup(t, c.Member("n2"), reasoncode.StateDiffers)
		backup := backUpAtOnce(t, c.Member("n2"), "differed")
		c.Crash()
		p.expect(t, p.restore(t, backup), 21)
	})
}

func TestAdviceKeepsTheStateOfTheMajority(t *testing.T) {
	withEachAdder(t, func(t *testing.T, p *adder) {
		c := p.diverge(t, map[string]int64{"n1": 10, "n3": 10}, "n2 differs")
		backup := backUpAtOnce(t, c.Member("n3"), "")
		c.Crash()
		p.expect(t, p.restore(t, backup), 11)
	})
}

func TestAdviceKeepsTheStateOfTheMinority(t *testing.T) {
	withEachAdder(t, func(t *testing.T, p *adder) {
		c := p.diverge(t, map[string]int64{"n2": 20}, "n2 differs")
		expectRefusedBackup(t, c.Member("n2"), reasoncode.StateDiffers)
		backup := backUpAtOnce(t, c.Member("n2"), "differed")
		c.Crash()
		p.expect(t, p.restore(t, backup), 21)
	})
}

func TestAdviceSavesADuplicateCluster(t *testing.T) {
	withEachAdder(t, func(t *testing.T, p *adder) {
		c := mustertest.New(t, p.options(t, 1))
		c.Start("n1", "n2", "n3")
		awaitVoters(t, c, "n1", "n2", "n3")
		p.add(t, c.Member("n1"))
		c.Wipe("n1")
		c.Isolate("n1")
		c.Start("n1")
		c.Ready(t.Context(), "n1")
		p.add(t, c.Member("n1"))
		p.add(t, c.Member("n1"))
		c.Heal()
		c.Until(t.Context(), "n1 halts", func() bool { return why(c.Member("n1"), reasoncode.ConflictFoundedAgain) })
		expectRefusedBackup(t, c.Member("n1"), reasoncode.ConflictFoundedAgain)
		first, served := backUpAtOnce(t, c.Member("n1"), "duplicate"), httptest.NewRecorder()
		request := httptest.NewRequest("GET", "/?allow_doubtful=true", nil)
		routes := admin.Attach(new(muster.Config))
		routes.Authorize = func(*http.Request) bool { return true }
		routes.Snapshot(c.Member("n1").Node).ServeHTTP(served, request)
		c.Restart("n1")
		afterRestart := backUpAtOnce(t, c.Member("n1"), "duplicate")
		c.Wipe("n1")
		c.Start("n1")
		awaitVoters(t, c, "n1", "n2", "n3")
		p.expect(t, c, 1)
		c.Crash()
		for _, backup := range []*bytes.Buffer{first, served.Body, afterRestart} {
			restored := p.restore(t, backup)
			p.expect(t, restored, 2)
			restored.Crash()
		}
	})
}

// A duplicate cluster commits nothing, so its backup would lack the commands at the end of its log.
func TestAdviceSavesTheUncommittedEndOfADuplicateCluster(t *testing.T) {
	withEachAdder(t, func(t *testing.T, p *adder) {
		opt := p.options(t, 1)
		opt.Config = func(name string, cfg *muster.Config) {
			if name == "n4" || name == "n5" {
				cfg.Seeds = []string{mustertest.Addr("n1")}
			}
		}
		c := mustertest.New(t, opt)
		c.Start("n1", "n2", "n3")
		awaitVoters(t, c, "n1", "n2", "n3")
		c.Wipe("n1")
		c.Partition([]string{"n2", "n3"})
		c.Start("n1", "n4", "n5")
		awaitVoters(t, c, "n1", "n4", "n5")
		n1 := c.Member("n1")
		p.add(t, n1)
		time.Sleep(time.Second)
		c.Partition([]string{"n4", "n5"}, []string{"n2", "n3"})
		go n1.SetPolicy(within(t, time.Second), map[string]string{"dead-after": "1h"}, "")
		time.Sleep(100 * time.Millisecond)
		c.Partition([]string{"n4", "n5"})
		// Backup must also return if the member halts while Backup is waiting for a quorum.
		_, err := n1.Backup(within(t, time.Minute), io.Discard)
		if !errors.Is(err, muster.ErrRefused) {
			t.Fatalf("backup: %v\n%s", err, c.Describe())
		}
		expectRefusedBackup(t, n1, reasoncode.ConflictFoundedAgain)
		backUpAtOnce(t, n1, "the last entries of the member's log")
		c.Crash()
		p.expect(t, p.startOnCopy(t, c, "n1"), 1)
	})
}

func TestAdviceSavesBothSidesOfDifferentLogs(t *testing.T) {
	withEachAdder(t, func(t *testing.T, p *adder) {
		c := startCluster(t, p.options(t, 3))
		leader := c.Leader(t.Context()).Name
		behind, holder := c.Others(leader)[0], c.Others(leader)[1]
		c.Crash(behind)
		old := c.CopyDir(leader)
		for range 5 {
			p.add(t, c.Member(leader))
		}
		c.Agree(t.Context())
		c.Isolate(holder)
		c.ReplaceDir(leader, old)
		c.Start(leader, behind)
		c.Ready(t.Context(), leader, behind)
		p.add(t, c.Member(leader))
		c.Heal()
		c.Until(t.Context(), "all halt", func() bool { return allSay(c, reasoncode.ConflictLogsDiffer) })
		expectRefusedBackup(t, c.Member(leader), reasoncode.ConflictLogsDiffer)
		running := backUpAtOnce(t, c.Member(leader), "logs of the members differed")
		c.Restart(leader)
		restarted := backUpAtOnce(t, c.Member(leader), "logs of the members differed")
		c.Crash()
		for _, backup := range []*bytes.Buffer{running, restarted} {
			restored := p.restore(t, backup)
			p.expect(t, restored, 1)
			restored.Crash()
		}
		for name, sum := range map[string]int64{leader: 1, holder: 5} {
			alone := p.startOnCopy(t, c, name)
			p.expect(t, alone, sum)
			backUpAtOnce(t, alone.Member(name), "")
			alone.Crash()
		}
	})
}
