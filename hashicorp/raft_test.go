package hashicorp_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

func wantErr(t *testing.T, got, want error) {
	t.Helper()
	if got != want {
		t.Errorf("got error %v, want %v", got, want)
	}
}

func errOf[T any](_ T, err error) error { return err }

// TestAllocatorGivesDistinctIDs runs the guide's allocator on all members at once.
func TestAllocatorGivesDistinctIDs(t *testing.T) {
	for _, fault := range []string{"none", "transfer", "partition", "kill"} {
		t.Run(fault, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				var ids sync.Map
				var count atomic.Int64
				var clients sync.WaitGroup
				client := func(m *mustertest.Member) {
					r, mu := hashicorp.NewRaft(m.Node), new(sync.Mutex)
					highest := func() int {
						defer time.Sleep(20 * time.Millisecond) // so that leadership moves between Barrier and Apply
						return len(kvOf(m.Machine).applied())
					}
					for count.Load() < 300 && r.State() != raft.Shutdown {
						switch id, err := allocate(ctx, r, mu, highest); err {
						case nil:
							count.Add(1)
							if _, twice := ids.Swap(id, true); twice {
								t.Errorf("ID %d was allocated twice", id)
							}
						case raft.ErrNotLeader, raft.ErrLeadershipLost, raft.ErrRaftShutdown:
							time.Sleep(5 * time.Millisecond)
						default:
							t.Error(err)
							count.Store(300)
						}
					}
				}
				c := mustertest.New(t, mustertest.Options{
					Machine: func(string) statemachine.Machine { return hashicorp.NewMachine(new(kv), nil) },
					State:   describe,
					Start:   func(m *mustertest.Member) func() { clients.Go(func() { client(m) }); return nil },
				})
				c.Start()
				for count.Load() < 300 {
					time.Sleep(210 * time.Millisecond)
					switch leader := c.Leader(ctx); fault {
					case "transfer":
						check(t, leader.Transfer(ctx, 0))
					case "partition":
						c.Isolate(leader.Name)
						time.Sleep(1500 * time.Millisecond)
						c.Heal()
					case "kill":
						c.Crash(leader.Name)
						time.Sleep(time.Second)
						c.Start(leader.Name)
					}
				}
				clients.Wait()
				c.Agree(ctx)
				for i, log := range kvOf(c.Member("n1").Machine).applied() {
					if string(log.Data) != fmt.Sprint(i+1) {
						t.Fatalf("command %d allocates ID %s", i+1, log.Data)
					}
				}
			})
		})
	}
}

// slowKV takes 100 ms for each command that begins with "slow".
type slowKV struct{ kv }

func (f *slowKV) Apply(log *raft.Log) any {
	if strings.HasPrefix(string(log.Data), "slow") {
		time.Sleep(100 * time.Millisecond)
	}
	return f.kv.Apply(log)
}

// withLeader runs test with the leader of three members. A log write takes logDelay, which starts at 0.
func withLeader(t *testing.T, test func(*testing.T, *leaderCase)) {
	synctest.Test(t, func(t *testing.T) {
		c := new(leaderCase)
		c.Cluster = mustertest.New(t, mustertest.Options{
			Machine: func(string) statemachine.Machine { return hashicorp.NewMachine(new(slowKV), nil) },
			State:   describe,
			Config: func(_ string, cfg *muster.Config) {
				cfg.OnLogSync = func(time.Duration) { time.Sleep(time.Duration(c.logDelay.Load())) }
			},
		})
		c.Start()
		c.Ready(t.Context())
		c.leader = c.Leader(t.Context())
		c.follower = c.Member(c.Others(c.leader.Name)[0])
		c.r = hashicorp.NewRaft(c.leader.Node)
		check(t, errOf(c.r.Apply(t.Context(), []byte("first"))))
		test(t, c)
	})
}

type leaderCase struct {
	*mustertest.Cluster
	leader, follower *mustertest.Member
	r                *hashicorp.Raft
	logDelay         atomic.Int64
}

func (c *leaderCase) wantCommands(t *testing.T, want int) {
	t.Helper()
	if got := len(kvOf(c.leader.Machine).applied()); got != want {
		t.Errorf("the FSM has %d commands, want %d", got, want)
	}
}

func TestApplyAll(t *testing.T) {
	withLeader(t, func(t *testing.T, c *leaderCase) {
		logs := make([]raft.Log, 100)
		for i := range logs {
			logs[i].Data = fmt.Append(nil, i)
		}
		outcomes, err := c.r.ApplyAll(t.Context(), logs)
		check(t, err)
		for i, o := range outcomes {
			if o.Result.Response != fmt.Sprint(i) || o.Result.Index != outcomes[0].Result.Index+uint64(i) {
				t.Fatalf("command %d has the outcome %+v", i, o)
			}
		}
		c.wantCommands(t, 1+len(logs))

		outcomes, err = hashicorp.NewRaft(c.follower.Node).ApplyAll(t.Context(), logs)
		wantErr(t, err, raft.ErrNotLeader)
		wantErr(t, outcomes[0].Err, raft.ErrNotLeader)
		wantErr(t, outcomes[1].Err, muster.ErrSkipped)

		c.Isolate(c.leader.Name)
		outcomes, err = c.r.ApplyAll(t.Context(), logs[:2])
		wantErr(t, err, raft.ErrLeadershipLost)
		wantErr(t, outcomes[0].Err, raft.ErrLeadershipLost)
		wantErr(t, outcomes[1].Err, raft.ErrLeadershipLost)
		c.Heal()
	})
}

func TestOnlyTheLeaderServes(t *testing.T) {
	withLeader(t, func(t *testing.T, c *leaderCase) {
		want := func(ctx context.Context, r *hashicorp.Raft, state raft.RaftState, err error) {
			t.Helper()
			wantErr(t, r.VerifyLeader(ctx), err)
			wantErr(t, errOf(r.Barrier(ctx)), err)
			wantErr(t, errOf(r.Apply(ctx, nil)), err)
			if r.State() != state {
				t.Errorf("State = %v, want %v", r.State(), state)
			}
		}
		ctx, follower := t.Context(), hashicorp.NewRaft(c.follower.Node)
		want(ctx, follower, raft.Follower, raft.ErrNotLeader)
		want(ctx, c.r, raft.Leader, nil)
		expired, cancel := context.WithTimeout(ctx, 0)
		defer cancel()
		want(expired, c.r, raft.Leader, raft.ErrEnqueueTimeout)
		if addr, id := follower.LeaderWithID(); string(addr) != c.leader.PeerAddr() || string(id) != c.leader.Name {
			t.Errorf("LeaderWithID = %s, %s", addr, id)
		}
		if _, err := c.r.Apply(ctx, make([]byte, 5<<20)); !errors.Is(err, muster.ErrTooLarge) {
			t.Errorf("Apply of 5 MiB: %v", err)
		}
		c.wantCommands(t, 2)
		before := <-c.r.LeaderCh()
		c.Crash(c.leader.Name)
		if after := <-c.r.LeaderCh(); !before || after {
			t.Errorf("LeaderCh delivered %v, %v", before, after)
		}
		want(ctx, c.r, raft.Shutdown, raft.ErrRaftShutdown)
	})
}

func TestCutOffLeaderFailsWithoutADeadline(t *testing.T) {
	withLeader(t, func(t *testing.T, c *leaderCase) {
		ctx := t.Context()
		c.Isolate(c.leader.Name)
		var calls sync.WaitGroup
		calls.Go(func() { wantErr(t, c.r.VerifyLeader(ctx), raft.ErrNotLeader) })
		calls.Go(func() { wantErr(t, errOf(c.r.Barrier(ctx)), raft.ErrNotLeader) })
		wantErr(t, errOf(c.r.Apply(ctx, nil)), raft.ErrLeadershipLost)
		calls.Wait()
	})
}

func TestContextOfAnEarlierTermIsRefused(t *testing.T) {
	withLeader(t, func(t *testing.T, c *leaderCase) {
		ctx, lead := t.Context(), make(chan context.Context, 2)
		go c.leader.Lead(ctx, func(ctx context.Context, _ uint64) { lead <- context.WithoutCancel(ctx) })
		ofLead := <-lead
		ofBarrier, err := c.r.Barrier(ctx)
		check(t, err)
		check(t, c.leader.Transfer(ctx, 0))
		time.Sleep(200 * time.Millisecond) // until the new leader has heard from the old one
		check(t, c.leader.Transfer(ctx, c.leader.Glance().Self))
		wantErr(t, errOf(c.r.Apply(ofBarrier, nil)), raft.ErrNotLeader)
		wantErr(t, errOf(c.r.Apply(ofLead, nil)), raft.ErrNotLeader)
		renewed, err := c.r.Barrier(ofBarrier)
		check(t, err)
		check(t, errOf(c.r.Apply(renewed, nil)))
		c.wantCommands(t, 2)
	})
}

func TestQueuedCommandIsNotForwarded(t *testing.T) {
	withLeader(t, func(t *testing.T, c *leaderCase) {
		ctx := t.Context()
		c.logDelay.Store(int64(20 * time.Millisecond))
		var calls sync.WaitGroup
		calls.Go(func() { wantErr(t, errOf(c.r.Apply(ctx, nil)), nil) })
		synctest.Wait()
		calls.Go(func() { wantErr(t, c.leader.Transfer(ctx, c.follower.Glance().Self), nil) }) // waits for that command
		synctest.Wait()
		if c.r.State() != raft.Leader {
			t.Error("the transfer has ended too early")
		}
		wantErr(t, errOf(c.r.Apply(ctx, nil)), raft.ErrNotLeader)
		calls.Wait()
		c.logDelay.Store(0)
		c.Agree(ctx)
		c.wantCommands(t, 2)
	})
}

func TestBarrierWaitsForEarlierCommands(t *testing.T) {
	withLeader(t, func(t *testing.T, c *leaderCase) {
		ctx := t.Context()
		c.logDelay.Store(int64(20 * time.Millisecond))
		short, cancel := context.WithTimeout(ctx, time.Microsecond)
		defer cancel()
		wantErr(t, errOf(c.r.Apply(short, nil)), raft.ErrLeadershipLost)
		check(t, errOf(c.r.Barrier(ctx)))
		c.wantCommands(t, 2)

		for range 100 { // most of them wait outside the log
			go c.r.Apply(ctx, []byte("slow"))
			time.Sleep(20 * time.Millisecond)
		}
		check(t, errOf(c.r.Barrier(ctx)))
		c.wantCommands(t, 102)
		c.logDelay.Store(0)
	})
}
