package typed_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	goleak.VerifyTestMain(m)
}

// list is a state that shows how often each command was applied.
type list struct{ Items []string }

func (l *list) Clone() *list { return &list{slices.Clone(l.Items)} }

// item is a command. Those that begin with "v2" need version 2.
type item string

func (i item) MinVersion() int {
	if strings.HasPrefix(string(i), "v2") {
		return 2
	}
	return 0
}

type receipt struct {
	Info typed.Info
	Last []string // a part of the state
}

var errBad = errors.New("bad item")

func (l *list) apply(i item, info typed.Info) (receipt, error) {
	if strings.HasPrefix(string(i), "bad") {
		return receipt{}, fmt.Errorf("command %d: %w", info.Seq, errBad)
	}
	l.Items = append(l.Items, string(i))
	return receipt{info, l.Items[len(l.Items)-1:]}, nil
}

// listCluster is a cluster whose members replicate a list.
type listCluster struct {
	*mustertest.Cluster
	t        *testing.T
	opt      typed.Options // for the members that start next
	versions map[string]int
	on       map[string]*typed.Replica[list, item, receipt]
}

// withCluster calls test with three ready members, in virtual time.
func withCluster(t *testing.T, opt typed.Options, test func(ctx context.Context, c *listCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &listCluster{t: t, opt: opt, versions: map[string]int{}, on: map[string]*typed.Replica[list, item, receipt]{}}
		c.Cluster = mustertest.New(t, mustertest.Options{
			Config: func(name string, cfg *muster.Config) { cfg.AppVersion, cfg.SnapshotLogBytes = c.versions[name], 64<<10 },
			Machine: func(name string) statemachine.Machine {
				opt := c.opt
				opt.AppVersion = c.versions[name]
				r, err := typed.New((*list).apply, &opt)
				if err != nil {
					t.Fatal(err)
				}
				c.on[name] = r
				return r.Machine()
			},
			Start: func(m *mustertest.Member) func() { c.on[m.Name].Attach(m.Node); return nil },
		})
		c.Start()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		c.Ready(ctx)
		test(ctx, c)
	})
}

func (c *listCluster) submit(ctx context.Context, member, key string, i item) receipt {
	c.t.Helper()
	r, err := c.on[member].SubmitOnce(ctx, key, i)
	if err != nil {
		c.t.Fatalf("submit %.20s on %s: %v", i, member, err)
	}
	return r
}

// fill submits so much, with keys, that the log is compacted.
func (c *listCluster) fill(ctx context.Context, member string) {
	for n := range 40 {
		c.submit(ctx, member, fmt.Sprint("fill ", n), item(strings.Repeat("x", 1<<10)))
		c.on[member].Submit(ctx, item("bad"))
		c.Member(member).Propose(ctx, make([]byte, 16<<10)) // fills the log, but not the state
		time.Sleep(50 * time.Millisecond)
	}
}

func (c *listCluster) wantCount(ctx context.Context, i string, want int) {
	c.t.Helper()
	for _, name := range c.Running() {
		got := 0
		err := c.on[name].Read(ctx, func(l *list) {
			got = len(slices.DeleteFunc(slices.Clone(l.Items), func(s string) bool { return s != i }))
		})
		if err != nil || got != want {
			c.t.Errorf("%s has applied %q %d times, %v; want %d", name, i, got, err, want)
		}
	}
}

// submitUnanswered submits a command on a follower that is cut off when the command is committed,
// and that receives a snapshot later. It returns the outcome.
func (c *listCluster) submitUnanswered(ctx context.Context, key string, i item) (r receipt, err error) {
	leader := c.Leader(ctx).Name
	follower := c.Others(leader)[0]
	c.submit(ctx, follower, "", "first")
	c.Block(leader, follower)
	var submitting sync.WaitGroup
	submitting.Go(func() { r, err = c.on[follower].SubmitOnce(ctx, key, i) })
	time.Sleep(100 * time.Millisecond)
	c.Isolate(follower)
	c.fill(ctx, leader)
	c.Heal()
	submitting.Wait()
	synctest.Wait() // another goroutine delivers the events
	if !slices.ContainsFunc(c.Member(follower).Events(), func(e event.Event) bool { _, ok := e.(event.SnapshotInstalled); return ok }) {
		c.t.Error("the follower has received no snapshot")
	}
	return r, err
}

func TestResultOfACommandThatArrivesInASnapshot(t *testing.T) {
	for _, key := range []string{"", "key"} {
		withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
			r, err := c.submitUnanswered(ctx, key, "once")
			if err != nil || r.Info.Seq != 2 || !slices.Equal(r.Last, []string{"once"}) {
				t.Errorf("key %q: %+v, %v; want the result of command 2", key, r, err)
			}
			c.wantCount(ctx, "once", 1)
		})
	}
}

func TestRetryAfterTheKeyWasForgottenIsNotApplied(t *testing.T) {
	withCluster(t, typed.Options{KeyWindow: 500 * time.Millisecond}, func(ctx context.Context, c *listCluster) {
		if _, err := c.submitUnanswered(ctx, "key", "once"); !errors.Is(err, muster.ErrUnknownOutcome) || ctx.Err() != nil {
			t.Errorf("got %v, want an unknown outcome before the deadline", err)
		}
		c.wantCount(ctx, "once", 1)
	})
}

// The call begins while the cluster knows the key, so it must not apply the command again.
func TestCallThatOutlastsItsKeyIsNotApplied(t *testing.T) {
	withCluster(t, typed.Options{KeyWindow: 500 * time.Millisecond}, func(ctx context.Context, c *listCluster) {
		leader := c.Leader(ctx).Name
		follower := c.Others(leader)[0]
		first := c.submit(ctx, follower, "seen", "seen")
		c.Isolate(follower)
		c.submit(ctx, leader, "missed", "missed")
		time.Sleep(5 * time.Second)
		if again := c.submit(ctx, follower, "seen", "seen"); again.Info != first.Info {
			t.Errorf("got %+v, want %+v", again, first)
		}
		var submitting sync.WaitGroup
		submitting.Go(func() {
			if _, err := c.on[follower].SubmitOnce(ctx, "missed", "missed"); !errors.Is(err, muster.ErrUnknownOutcome) {
				t.Errorf("got %v, want an unknown outcome", err)
			}
		})
		c.fill(ctx, leader)
		time.Sleep(3 * time.Second)
		c.Heal()
		submitting.Wait()
		c.wantCount(ctx, "missed", 1)
	})
}

func TestSubmissionFromTheApplyFunctionFailsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r *typed.Replica[int, int, int]
		r, _ = typed.New(func(*int, int, typed.Info) (int, error) { return r.SubmitOnce(t.Context(), "key", 0) }, nil)
		c := mustertest.New(t, mustertest.Options{Founders: 1, Machine: func(string) statemachine.Machine { return r.Machine() }})
		c.Start()
		r.Attach(c.Member("n1").Node)
		if _, err := r.Submit(t.Context(), 0); !errors.Is(err, muster.ErrInCallback) {
			t.Errorf("got %v", err)
		}
	})
}

func TestKeysSurviveSnapshotsAndRestarts(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		first := c.submit(ctx, "n1", "a", "once")
		_, rejected := c.on["n1"].SubmitOnce(ctx, "b", "bad")
		c.fill(ctx, "n1")
		c.Restart()
		if again := c.submit(ctx, "n2", "a", "once"); again.Info != first.Info {
			t.Errorf("got %+v, want %+v", again, first)
		}
		_, again := c.on["n3"].SubmitOnce(ctx, "b", "bad")
		for _, err := range []error{rejected, again} {
			if !errors.Is(err, errBad) || !errors.Is(err, typed.ErrRejected) || err.Error() != "command 2: bad item" {
				t.Errorf("got %v, want the first rejection", err)
			}
		}
		if _, err := c.on["n3"].SubmitOnce(ctx, "a", "other"); !errors.Is(err, typed.ErrKeyReused) || errors.Is(err, typed.ErrRejected) {
			t.Errorf("another command under the key: %v", err)
		}
		c.wantCount(ctx, "once", 1)
		c.wantCount(ctx, "other", 0)
		c.Agree(ctx)
	})
}

func TestConcurrentSubmissionsThroughFaultsAreAppliedOnce(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		const callers, each = 12, 40
		var submitting sync.WaitGroup
		for caller := range callers {
			submitting.Go(func() {
				var last typed.Info
				for n := range each {
					i := fmt.Sprint(caller, " ", n)
					r, err := c.on[c.Founders()[caller%3]].Submit(ctx, item(i))
					if err != nil || r.Last[0] != i || r.Info.Seq <= last.Seq || r.Info.Time.Before(last.Time) {
						t.Errorf("%s: %+v, %v after %+v", i, r, err, last)
						return
					}
					last, r.Last[0] = r.Info, "must not reach the state"
					time.Sleep(300 * time.Millisecond)
				}
			})
		}
		for range 3 {
			leader := c.Leader(ctx).Name
			c.Block(leader, c.Others(leader)[0])
			time.Sleep(3 * time.Second)
			c.Isolate(leader)
			time.Sleep(3 * time.Second)
			c.Heal()
			time.Sleep(time.Second)
		}
		submitting.Wait()
		for _, r := range c.on {
			var items []string
			err := r.Read(ctx, func(l *list) { items = slices.Sorted(slices.Values(l.Items)) })
			if n := len(items); err != nil || n != callers*each || len(slices.Compact(items)) != n {
				t.Errorf("%d items, %v; want %d different ones", n, err, callers*each)
			}
		}
	})
}

func TestSubmissionOfADeposedLeaderIsNeverApplied(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		old := c.Leader(ctx)
		leading, stop := context.WithCancel(ctx)
		old.Lead(leading, func(term context.Context, _ uint64) {
			defer stop()
			c.submit(term, old.Name, "", "in time")
			c.Isolate(old.Name)
			time.AfterFunc(5*time.Second, c.Heal)
			// The detached context doesn't end with the term, so the replica retries.
			for _, key := range []string{"", "key"} {
				if _, err := c.on[old.Name].SubmitOnce(context.WithoutCancel(term), key, "stale"); err == nil {
					t.Errorf("key %q: no error", key)
				}
			}
		})
		c.submit(ctx, old.Name, "", "later")
		c.wantCount(ctx, "stale", 0)
	})
}

func TestErrorsTellTheOutcome(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		leader := c.Leader(ctx).Name
		r := c.on[leader]
		c.submit(ctx, leader, "", "first")
		submit := func(timeout time.Duration, i item, is, isNot []error) {
			t.Helper()
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			_, err := r.Submit(ctx, i)
			matches := func(target error) bool { return errors.Is(err, target) }
			if err == nil || slices.ContainsFunc(isNot, matches) || slices.ContainsFunc(is, func(e error) bool { return !matches(e) }) {
				t.Errorf("%.10s: got %v, want %v and not %v", i, err, is, isNot)
			}
		}
		unknown := []error{muster.ErrUnknownOutcome}
		submit(0, "expired", []error{context.DeadlineExceeded}, unknown)
		submit(time.Minute, item(strings.Repeat("x", 4<<20)), []error{muster.ErrTooLarge}, unknown)
		submit(time.Minute, "\xff", nil, unknown)
		submit(time.Minute, "v2", []error{muster.ErrRefused}, unknown)

		c.Isolate(leader)
		submit(10*time.Second, "in the log", append(unknown, context.DeadlineExceeded), []error{muster.ErrNotLeader, context.Canceled})
		submit(10*time.Second, "no leader", []error{muster.ErrNotLeader, context.DeadlineExceeded}, append(unknown, context.Canceled))
		short, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		if err := r.Read(short, func(*list) { t.Error("read without a quorum") }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Read: %v", err)
		}
		r.ReadStale(func(l *list) {
			if !slices.Equal(l.Items, []string{"first"}) {
				t.Errorf("stale read: %q", l.Items)
			}
		})

		time.AfterFunc(time.Second, func() { r.Node().Close() })
		if err := r.Wait(ctx, func(*list) bool { return false }); !errors.Is(err, muster.ErrStopped) {
			t.Errorf("Wait: %v", err)
		}
		submit(time.Minute, "stopped", []error{muster.ErrStopped}, unknown)
		c.Crash(leader)
	})
}

func TestCommandWaitsForTheLastUpgrade(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		for _, name := range c.Founders() {
			if _, err := c.on["n1"].Submit(ctx, "v2 early"); !errors.Is(err, muster.ErrRefused) {
				t.Errorf("before the upgrade of %s: %v", name, err)
			}
			c.versions[name] = 2
			c.Restart(name)
			c.Ready(ctx)
			if r := c.submit(ctx, name, "", "old"); r.Info.Version != 0 {
				t.Errorf("version %d is in effect, but was never required", r.Info.Version)
			}
		}
		if a, b := c.submit(ctx, "n1", "", "v2"), c.submit(ctx, "n2", "", "old"); a.Info.Version != 2 || b.Info.Version != 2 {
			t.Errorf("versions %d and %d, want 2", a.Info.Version, b.Info.Version)
		}
		c.wantCount(ctx, "v2 early", 0)
	})
}

func TestMemberWithADifferentStateIsNamed(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		differs := func() bool { return slices.Contains(mustertest.Reasons(c.Leader(ctx).Why()), reasoncode.StateDiffers) }
		c.fill(ctx, "n1")
		c.Restart("n2")
		c.submit(ctx, "n2", "", "a")
		time.Sleep(30 * time.Second)
		if differs() {
			t.Fatalf("equal states differ: %s", c.Describe())
		}
		c.on["n3"].ReadStale(func(l *list) { l.Items[0] = "changed against the rules" })
		c.submit(ctx, "n1", "", "b")
		c.Until(ctx, "the difference is noticed", differs)
		c.Wipe("n3")
	})
}

func TestCallsWaitForAttach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, err := typed.New((*list).apply, nil)
		if err != nil {
			t.Fatal(err)
		}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := r.Submit(short, "a"); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "Attach") {
			t.Errorf("without a node: %v", err)
		}
		c := mustertest.New(t, mustertest.Options{Founders: 1, Machine: func(string) statemachine.Machine { return r.Machine() }})
		c.Start()
		time.AfterFunc(time.Second, func() { r.Attach(c.Member("n1").Node) })
		if got, err := r.Submit(t.Context(), "a"); err != nil || got.Info.Seq != 1 {
			t.Errorf("got %+v, %v", got, err)
		}
	})
}

func BenchmarkSubmit(b *testing.B) {
	stock, stop := startStock()
	defer stop()
	b.ReportAllocs()
	b.SetParallelism(256)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := stock.Submit(b.Context(), Change{"tea", 1}); err != nil {
				b.Error(err)
			}
		}
	})
}
