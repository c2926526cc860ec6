package scenario_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

type hashedCounter struct {
	*counter
	hashTime time.Duration
	salt     uint64
}

func (c hashedCounter) Hash() (uint64, error) {
	time.Sleep(c.hashTime)
	return uint64(c.n.Load()) + c.salt, nil
}

// capturedHash is hashed beside Apply.
type capturedHash struct{ hashedCounter }

func (c capturedHash) Capture() statemachine.Saver {
	return hashedCounter{counter: c.clone(), hashTime: c.hashTime}
}

// inlineHash can be captured, but the copy has no hash.
type inlineHash struct{ hashedCounter }

func (c inlineHash) Capture() statemachine.Saver { return c.clone() }

func hashEvery(interval time.Duration, opt mustertest.Options) mustertest.Options {
	opt.Config = func(_ string, cfg *muster.Config) { cfg.HashInterval = interval }
	return opt
}

func allSay(c *mustertest.Cluster, code string, words ...string) bool {
	return !slices.ContainsFunc(c.Running(), func(name string) bool { return !why(c.Member(name), code, words...) })
}

func noneSays(c *mustertest.Cluster, code string) bool {
	return !slices.ContainsFunc(c.Running(), func(name string) bool { return why(c.Member(name), code) })
}

func TestDifferingStateIsNamed(t *testing.T) {
	depth.Slow(t)
	for kind, wrap := range map[string]func(string, *counter) statemachine.Memory{
		"plain":  func(_ string, c *counter) statemachine.Memory { return hashedCounter{counter: c} },
		"inline": func(_ string, c *counter) statemachine.Memory { return inlineHash{hashedCounter{counter: c}} },
		"captured": func(_ string, c *counter) statemachine.Memory {
			return capturedHash{hashedCounter{counter: c, hashTime: 15 * time.Millisecond}}
		},
	} {
		t.Run(kind, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				ctx, all := t.Context(), counters{}
				c := startCluster(t, hashEvery(time.Second, all.options(0, wrap)))
				n1 := c.Member("n1")
				for range 100 { // the members are compared while they apply commands
					began := time.Now()
					propose(t, n1, "x")
					if took := time.Since(began); took > 10*time.Millisecond || !noneSays(c, reasoncode.StateDiffers) {
						t.Fatalf("a write took %v\n%s", took, c.Describe())
					}
					time.Sleep(33 * time.Millisecond)
				}
				all["n2"].n.Add(1)
				propose(t, n1, "x")
				c.Until(within(t, 4*time.Second), "all name n2", func() bool {
					return allSay(c, reasoncode.StateDiffers, "the state of n2 differs from that of n1 and n3")
				})
				for range 300 {
					time.Sleep(10 * time.Millisecond)
					if propose(t, n1, "x"); !allSay(c, reasoncode.StateDiffers, "n2 differs") {
						t.Fatalf("the reason has disappeared\n%s", c.Describe())
					}
				}

				if _, err := c.Member("n2").Backup(ctx, io.Discard); !errors.Is(err, muster.ErrRefused) {
					t.Errorf("backup of the member that differs: %v", err)
				}

				c.Wipe("n2") // as the reason advises
				c.Start("n2")
				c.Ready(ctx, "n2")
				time.Sleep(5 * time.Second)
				if !noneSays(c, reasoncode.StateDiffers) {
					t.Fatalf("the reason is still there\n%s", c.Describe())
				}
			})
		})
	}
}

func TestIdleClusterComparesRarely(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		all := counters{}
		c := startCluster(t, hashEvery(200*time.Millisecond, all.options(0, func(_ string, c *counter) statemachine.Memory {
			return hashedCounter{counter: c}
		})))
		time.Sleep(time.Second)
		before := c.Member("n1").Status().Last
		all["n1"].n.Add(1)
		all["n2"].n.Add(2)
		c.Until(t.Context(), "all notice it", func() bool { return allSay(c, reasoncode.StateDiffers, "n1, n2 and n3", "no majority") })
		if added := c.Member("n1").Status().Last - before; added != 1 {
			t.Errorf("the idle cluster has appended %d entries, want 1", added)
		}
	})
}

// A later version of a program may hash an equal state differently.
func TestOtherVersionsAreNotCompared(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var upgraded atomic.Bool
		opt := counters{}.options(0, func(name string, c *counter) statemachine.Memory {
			if name == "n3" {
				return hashedCounter{counter: c, salt: 1}
			}
			return hashedCounter{counter: c}
		})
		opt.Config = func(name string, cfg *muster.Config) {
			if cfg.HashInterval = time.Second; name == "n3" || upgraded.Load() {
				cfg.AppVersion = 2
			}
		}
		c := startCluster(t, opt)
		time.Sleep(6 * time.Second)
		if !noneSays(c, reasoncode.StateDiffers) {
			t.Fatalf("different versions were compared\n%s", c.Describe())
		}
		upgraded.Store(true)
		c.Restart("n1", "n2")
		c.Until(t.Context(), "all name n3", func() bool { return allSay(c, reasoncode.StateDiffers, "n3 differs") })
	})
}

func TestBackupReplacesDifferingStates(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, all := t.Context(), counters{}
		c := startCluster(t, hashEvery(time.Second, all.options(0, func(_ string, c *counter) statemachine.Memory {
			return hashedCounter{counter: c}
		})))
		all["n1"].n.Add(10)
		all["n2"].n.Add(20)
		propose(t, c.Member("n1"), "x")
		c.Until(ctx, "all notice it", func() bool { return allSay(c, reasoncode.StateDiffers, "no majority") })
		var backup bytes.Buffer
		if _, err := c.Member("n2").ForceBackup(ctx, &backup); err != nil {
			t.Fatal(err)
		}
		for _, name := range c.Founders() {
			c.Wipe(name)
		}
		if _, err := muster.RestoreFrom(c.Dir("n1"), muster.RestoreOptions{Name: "n1"}, &backup); err != nil {
			t.Fatal(err)
		}
		c.Start()
		c.Ready(ctx)
		time.Sleep(5 * time.Second)
		if got := all["n3"].n.Load(); got != 21 || !noneSays(c, reasoncode.StateDiffers) {
			t.Errorf("n3 has the count %d, want 21\n%s", got, c.Describe())
		}
	})
}

func TestDifferenceOutlastsMissedRounds(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, all := t.Context(), counters{}
		c := startCluster(t, hashEvery(time.Second, all.options(0, func(name string, c *counter) statemachine.Memory {
			if name == "n2" {
				return hashedCounter{counter: c, salt: 1}
			}
			return hashedCounter{counter: c}
		})))
		n1 := c.Member("n1")
		c.Crash("n3")
		c.Until(ctx, "n1 can't decide", func() bool { return why(n1, reasoncode.StateDiffers, "n1 and n2", "n3 did not take part") })
		c.Start("n3")
		c.Until(ctx, "all name n2", func() bool { return allSay(c, reasoncode.StateDiffers, "n2 differs") })
		for _, name := range []string{"n3", "n2"} {
			c.Crash(name)
			if time.Sleep(6 * time.Second); !why(n1, reasoncode.StateDiffers, "n2 differs") {
				t.Errorf("n2 is not named while %s is down\n%s", name, c.Describe())
			}
			c.Start(name)
		}
	})
}

// observedCapture calls notify before each capture.
type observedCapture struct {
	capturedHash
	notify func()
}

func (c observedCapture) Capture() statemachine.Saver {
	c.notify()
	return c.capturedHash.Capture()
}

// The member tries again at each tick. If it tried again at once, time would stand still here.
func TestJoinWaitsForACapturedHash(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var captured atomic.Bool
		opt := hashEvery(time.Second, counters{}.options(0, func(_ string, c *counter) statemachine.Memory {
			slow := capturedHash{hashedCounter{counter: c, hashTime: 2 * time.Second}}
			return observedCapture{slow, func() { captured.Store(true) }}
		}))
		opt.Founders = 1
		c := startCluster(t, opt)
		c.Until(t.Context(), "n1 hashes its state", captured.Load)
		began := time.Now()
		c.Join(t.Context(), "n2")
		if took := time.Since(began); took < time.Second {
			t.Errorf("the join took %v, so the state was captured twice at once", took)
		}
	})
}

// evenHash can be hashed only while its count is even.
type evenHash struct{ hashedCounter }

func (c evenHash) Hash() (uint64, error) {
	if c.n.Load()%2 == 1 {
		return 0, fmt.Errorf("%w: the count is odd", statemachine.ErrUnsavable)
	}
	return c.hashedCounter.Hash()
}

func TestUnhashableStateSkipsTheRound(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		all := counters{}
		c := startCluster(t, hashEvery(time.Second, all.options(0, func(_ string, c *counter) statemachine.Memory {
			return evenHash{hashedCounter{counter: c}}
		})))
		propose(t, c.Member("n1"), "x")
		time.Sleep(5 * time.Second)
		all["n2"].n.Add(2)
		propose(t, c.Member("n1"), "x")
		c.Until(t.Context(), "all name n2", func() bool { return allSay(c, reasoncode.StateDiffers, "n2 differs") })
	})
}
