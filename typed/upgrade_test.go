package typed

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// ledger is the state of a program with two versions. Version 2 adds the operation "new", and lacks its MinVersion.
type ledger struct {
	Counts map[string]int
	Part   *time.Time
	Time   time.Time
}

type operation struct {
	Op, Key string
	Addr    ownedAddr
}

func (*ledger) Topics(o operation, _ int) []string { return []string{o.Key} }

func (l *ledger) apply(version int, o operation, info Info) (int, error) {
	switch {
	case o.Op == "add", o.Op == "new" && version == 2:
		l.Counts[o.Key+o.Addr.Owner]++
	case o.Op == "overlap":
		l.Part = &l.Time
	case o.Op == "login" && version == 2:
		l.Counts["failures"]++
		return 0, errors.New("wrong password")
	case o.Op == "fixed" && version == 2:
		return 0, errors.New("invalid")
	case o.Op == "panic", o.Op == "fixed":
		panic("a bug")
	default:
		return 0, ErrUnknownCommand
	}
	l.Time = info.Time
	return l.Counts[o.Key], nil
}

type ledgerCluster struct {
	*mustertest.Cluster
	t        *testing.T
	ctx      context.Context
	versions map[string]int
	replicas sync.Map
}

// withLedgers calls test with three ready members of version 1, in virtual time.
func withLedgers(t *testing.T, test func(c *ledgerCluster)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		c := &ledgerCluster{t: t, ctx: ctx, versions: map[string]int{"n1": 1, "n2": 1, "n3": 1}}
		c.Cluster = mustertest.New(t, mustertest.Options{
			Config: func(name string, cfg *muster.Config) { cfg.AppVersion, cfg.Zone = c.versions[name], "east" },
			Machine: func(name string) statemachine.Machine {
				v := c.versions[name]
				r, err := New(func(l *ledger, o operation, info Info) (int, error) { return l.apply(v, o, info) }, &Options{AppVersion: v})
				if err != nil {
					t.Fatal(err)
				}
				c.replicas.Store(name, r)
				return r.Machine()
			},
			Start: func(m *mustertest.Member) func() { c.on(m.Name).Attach(m.Node); return nil },
		})
		c.Start()
		c.Ready(ctx)
		test(c)
	})
}

func (c *ledgerCluster) on(name string) *Replica[ledger, operation, int] {
	r, _ := c.replicas.Load(name)
	return r.(*Replica[ledger, operation, int])
}

func (c *ledgerCluster) run(version int, names ...string) {
	for _, name := range names {
		c.versions[name] = version
	}
	c.Restart(names...)
}

func (c *ledgerCluster) submit(name, op string, want error) {
	c.t.Helper()
	if _, err := c.on(name).Submit(c.ctx, operation{Op: op}); !errors.Is(err, want) {
		c.t.Fatalf("%s on %s: got %v, want %v", op, name, err, want)
	}
}

// propose adds a command of format 1 to the log, without anything that Submit does before or after.
func (c *ledgerCluster) propose(name, op string, e envelope) {
	e.kind, e.program, e.session, e.number = kindSession, c.versions[name], rand.Uint64(), 1
	e.command = fmt.Appendf(nil, `{"Op":%q}`, op)
	if _, err := c.Member(name).Propose(c.ctx, e.encode()); err != nil {
		c.t.Fatal(err)
	}
}

func (c *ledgerCluster) wantCount(key string, want int) {
	c.t.Helper()
	for _, name := range c.Running() {
		got := 0
		if err := c.on(name).Read(c.ctx, func(l *ledger) { got = l.Counts[key] }); err != nil || got != want {
			c.t.Errorf("%s has the count %d, %v; want %d", name, got, err, want)
		}
	}
}

// wantStop checks that a member stops without serving a read.
func (c *ledgerCluster) wantStop(name, text string) {
	c.t.Helper()
	if err := c.on(name).Read(c.ctx, func(*ledger) {}); err == nil {
		c.t.Fatalf("%s has served a read", name)
	}
	receive(c.ctx, c.on(name).Node(), c.on(name).Node().Done())
	wantError(c.t, c.on(name).Node().Err(), nil, text)
}

func TestCommandThatBothVersionsRejectStopsNobody(t *testing.T) {
	for op, want := range map[string]error{"mistyped": ErrUnknownCommand, "panic": ErrPanicked} {
		withLedgers(t, func(c *ledgerCluster) {
			c.run(2, "n1")
			c.submit("n1", op, want)
			c.Crash("n1")
			c.submit("n2", "add", nil)
			c.run(1, "n1", "n2", "n3")
			c.wantCount("", 1)

			c.run(2, "n1", "n2", "n3")
			c.submit("n1", "add", nil)
			time.Sleep(time.Second) // n1 learns that no member is older
			c.submit("n1", op, want)
			c.run(1, "n1", "n2", "n3")
			c.wantCount("", 2)
			c.Agree(c.ctx)
		})
	}
}

func TestOldMemberStopsAtACommandThatALaterVersionHasApplied(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		c.run(2, "n1", "n2")
		c.submit("n1", "new", nil)
		c.wantStop("n3", "upgrade this member")
		c.run(2, "n3")
		c.wantCount("", 1)
	})
}

func TestOtherRejectionStopsAnOldMemberOnlyIfTheStatesDiffer(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		c.run(2, "n1", "n2")
		c.submit("n1", "fixed", ErrRejected)
		c.submit("n3", "add", nil)
		c.submit("n1", "login", ErrRejected)
		c.wantStop("n3", "upgrade this member")
		c.Crash("n3")
	})
}

// The caller of a command may give up before the report. What others have seen since must not be dismissed.
func TestLaterResultsAndReadsWaitForTheReportOfEarlierCommands(t *testing.T) {
	for _, observe := range []func(*ledgerCluster){
		func(c *ledgerCluster) { c.submit("n1", "add", nil) },
		func(c *ledgerCluster) { c.on("n1").Read(c.ctx, func(*ledger) {}) },
	} {
		withLedgers(t, func(c *ledgerCluster) {
			c.run(2, "n1")
			c.submit("n1", "add", nil)
			c.Member("n1").Transfer(c.ctx, c.Member("n1").Glance().Self) // so n1 learns of the commit before the others stop
			c.propose("n1", "new", envelope{awaitsReport: true})
			observe(c)
			c.Crash("n1")
			time.Sleep(time.Minute)
			wantError(t, errors.Join(c.on("n2").Node().Err(), c.on("n3").Node().Err()), nil, "upgrade this member")
			c.Crash("n2", "n3")
		})
	}
}

// The command was acknowledged without a report, so silence proves nothing.
func TestGoingBackDoesNotLoseAnAppliedCommand(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		c.run(2, "n1", "n2", "n3")
		c.propose("n1", "new", envelope{})
		c.run(1, "n1", "n2", "n3")
		time.Sleep(time.Minute)
		err := errors.Join(c.on("n1").Node().Err(), c.on("n2").Node().Err())
		wantError(t, err, nil, "no running member knows")
		c.run(2, "n1", "n2", "n3")
		c.wantCount("", 1)
	})
}

// muster 0.3.0 has written such logs.
func TestLaterVersionAnswersForACommandWithoutAReport(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		c.run(2, "n1")
		c.propose("n1", "fixed", envelope{})
		c.submit("n2", "add", nil)

		c.run(2, "n2", "n3")
		c.Ready(c.ctx)
		c.propose("n1", "mistyped", envelope{})
		time.Sleep(time.Second)
		c.run(1, "n1", "n2", "n3")
		c.wantCount("", 1)
	})
}

func TestUnreportedCommandsOfALostMemberAreDismissed(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		c.run(2, "n1")
		for range 20 {
			c.propose("n1", "new", envelope{awaitsReport: true})
		}
		c.Crash("n1")
		began := time.Now()
		if c.submit("n2", "add", nil); time.Since(began) > 5*time.Second {
			t.Errorf("the pause took %v", time.Since(began))
		}
		c.Start("n1")
		// The other members take a snapshot now. If n1 receives it instead of the log, n1 has their state and keeps running.
		if c.on("n1").Read(c.ctx, func(*ledger) {}) == nil {
			c.wantCount("", 1)
		} else {
			c.wantStop("n1", "older members have rejected")
		}
		c.run(1, "n1")
		c.wantCount("", 1)
		time.Sleep(5 * time.Second) // for the snapshots
		c.run(2, "n1", "n2", "n3")
		c.wantCount("", 1)
	})
}

// The snapshot may come from a member that has dismissed the command.
func TestSnapshotDoesNotCountAsAReport(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		var r reports
		time.AfterFunc(time.Second, func() { r.load(1, nil) })
		wantError(t, r.await(c.ctx, c.on("n1").Node(), 1), errNoReport, "")
	})
}

func TestBadCommandsDuringUpgradesAndCrashes(t *testing.T) {
	depth.NoRace(t)
	for seed := range depth.Pick[uint64](2, 50) {
		withLedgers(t, func(c *ledgerCluster) {
			var stop atomic.Bool
			var added atomic.Int64
			var callers sync.WaitGroup
			for caller := range 6 {
				callers.Go(func() {
					for i := caller; !stop.Load(); i++ {
						o, err := operation{Op: []string{"add", "mistyped", "panic"}[i%3]}, errStop
						for err != nil && !errors.Is(err, ErrRejected) && c.ctx.Err() == nil {
							time.Sleep(100 * time.Millisecond)
							_, err = c.on(c.Founders()[caller%3]).SubmitOnce(c.ctx, fmt.Sprint(caller, i), o)
						}
						if err == nil {
							added.Add(1)
						}
					}
				})
			}
			random := rand.New(rand.NewPCG(seed, 0))
			for range 10 {
				time.Sleep(time.Duration(random.IntN(30)) * 100 * time.Millisecond)
				c.run(1+random.IntN(2), c.Founders()[random.IntN(2)])
			}
			stop.Store(true)
			callers.Wait()
			c.wantCount("", int(added.Load()))
		})
	}
}

// A member of muster 0.6.0 may submit JSON at any time, so a log can alternate between the formats.
func TestLogWithBothFormatsIsReplayed(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		c.Crash("n3")
		for range 2 {
			c.propose("n1", "add", envelope{})
			c.submit("n2", "add", nil)
		}
		if _, err := c.on("n1").Submit(c.ctx, operation{Op: "add", Addr: ownedAddr{Owner: "lost in JSON"}}); err != nil {
			t.Fatal(err)
		}
		c.Start("n3")
		c.Restart()
		c.wantCount("", 4)
		c.wantCount("lost in JSON", 1)
		c.Agree(c.ctx)
	})
}

func TestWhyNamesThePathOfAnUnsavableValue(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		for _, op := range []string{"add", "overlap"} {
			c.submit("n1", op, nil)
		}
		wantError(t, c.Member("n1").TakeSnapshot(c.ctx), statemachine.ErrUnsavable, "Part: ")
		wantError(t, fmt.Errorf("%+v", c.Member("n1").Why()), nil, "Part: ")
		c.Restart()
		c.wantCount("", 1)
	})
}

func TestTimeThatIsAheadIsReportedAndCanBeReset(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		reported := func() bool { return slices.Contains(mustertest.Reasons(c.Member("n2").Why()), "time_ahead") }
		c.propose("n1", "add", envelope{time: time.Now().AddDate(5, 0, 0).UnixNano()})
		c.Until(c.ctx, "the time is reported", reported)
		if err := c.on("n3").ResetTime(c.ctx); err != nil {
			t.Fatal(err)
		}
		c.Restart()
		c.submit("n2", "add", nil)
		c.on("n2").ReadStale(func(l *ledger) {
			if time.Since(l.Time).Abs() > time.Minute || reported() {
				t.Errorf("the time is %v", l.Time)
			}
		})
	})
}

func TestCommandWakesOnlyTheWaitersOfItsTopic(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		const waiters = 1000
		r := c.on("n2")
		ctx, cancel := context.WithCancel(c.ctx)
		var calls, finished atomic.Int64
		var waiting sync.WaitGroup
		for i := range waiters {
			key := fmt.Sprint(i / 2)
			waiting.Go(func() {
				if r.WaitFor(ctx, key, func(l *ledger) bool { calls.Add(1); return l.Counts[key] == 2 }) == nil {
					finished.Add(1)
				}
			})
		}
		for _, key := range []string{"7", "other", "7"} {
			time.Sleep(time.Second)
			c.on("n1").Submit(ctx, operation{Op: "add", Key: key})
		}
		time.Sleep(time.Second)
		cancel()
		waiting.Wait()
		if calls.Load() != waiters+4 || finished.Load() != 2 || len(r.machine.waiters.signals) != 0 {
			t.Errorf("%d calls, %d finished, %d topics left", calls.Load(), finished.Load(), len(r.machine.waiters.signals))
		}
	})
	wantError(t, newReplica(t, unchanged[int], Options{}).WaitFor(t.Context(), "", nil), muster.ErrConfig, "Topics(int, int)")
}

// A member with an older version rejects the command, and then stops, because the later version has applied it.
func TestChangesHidesADisputedCommand(t *testing.T) {
	withLedgers(t, func(c *ledgerCluster) {
		c.run(2, "n1", "n2")
		var seen []string
		var reading sync.WaitGroup
		reading.Go(func() {
			for change := range c.on("n3").Changes(c.ctx, nil) {
				seen = append(seen, fmt.Sprint(change.Seq, change.Reloaded, change.Err))
			}
		})
		time.Sleep(5 * time.Second)
		c.submit("n1", "mistyped", ErrUnknownCommand)
		time.Sleep(time.Second)
		c.submit("n1", "new", nil)
		reading.Wait()
		if got, want := fmt.Sprint(seen), "[0 true <nil> 1 true <nil> 0 false <nil>]"; got != want {
			t.Errorf("got %s, want two reloads and the end", got)
		}
	})
}
