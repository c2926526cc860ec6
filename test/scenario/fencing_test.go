package scenario_test

import (
	"context"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

// fence is another system, which accepts only rising terms.
type fence struct{ highest uint64 }

// pass checks the term that Lead gives to the leader n.
func (f *fence) pass(t *testing.T, n *muster.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var got uint64
	_ = n.Lead(ctx, func(_ context.Context, term uint64) { got = term; cancel() })
	if got <= f.highest || got >= 1<<53 {
		t.Fatalf("term %d follows term %d", got, f.highest)
	}
	f.highest = got
}

// elect checks the terms of several further elections among the running members.
func (f *fence) elect(t *testing.T, c *mustertest.Cluster) {
	t.Helper()
	for range 3 {
		c.Restart()
		f.pass(t, c.Leader(t.Context()).Node)
	}
}

func TestTermRisesAcrossRestores(t *testing.T) {
	depth.Slow(t)
	for name, names := range map[string][]string{"one node": {"n1"}, "three nodes": {"n1", "n2", "n3"}} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			var f fence
			opt := mustertest.Options{Founders: len(names)}
			run := func(c *mustertest.Cluster) []byte {
				c.Start()
				f.pass(t, c.Leader(t.Context()).Node)
				c.Ready(t.Context())
				if term := c.Leader(t.Context()).Status().Term; term != f.highest {
					t.Errorf("the first leader, of term %d, was deposed in term %d", f.highest, term)
				}
				backup, _ := backUp(t, c.Member("n1"))
				f.elect(t, c)
				c.Crash()
				return backup
			}
			first := run(mustertest.New(t, opt))
			spare := restoreFrom(t, opt, first, names...)
			second := run(restoreFrom(t, opt, first, names...))
			for _, backup := range [][]byte{second, second, first} {
				run(restoreFrom(t, opt, backup, names...))
			}
			run(spare)

			c := mustertest.New(t, opt)
			reJournal(t, c, "n1", "x")
			run(c)
		})
	}
}

func TestTermRisesWithAClockThatIsBehind(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var f fence
		opt := mustertest.Options{Founders: 1}
		backup, _ := backUp(t, startCluster(t, opt).Member("n1"))
		c := restoreFrom(t, opt, backup, "n1")
		c.Start()
		backup, _ = backUp(t, c.Leader(t.Context()))
		f.elect(t, c)

		cfg := restoreFrom(t, opt, backup, "n1").Config("n1")
		private.Options(&cfg).Clock = func() time.Time { return time.Now().AddDate(-10, 0, 0) }
		n, err := muster.Start(t.Context(), cfg, new(mustertest.Journal))
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		f.pass(t, n)
	})
}

func TestTermRisesAcrossForceNew(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var f fence
		c := startCluster(t, mustertest.Options{})
		c.Crash("n1")
		for _, survivor := range []string{"n1", "n1", "n2"} {
			f.elect(t, c)
			c.Crash()
			if _, err := muster.ForceNew(c.Dir(survivor), muster.ForceNewOptions{}); err != nil {
				t.Fatal(err)
			}
			c.Start(survivor)
			f.pass(t, c.Leader(t.Context()).Node)
		}
	})
}
