package advice

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/server/cli/internal/clustercmd"
	"github.com/musterhq/muster/statemachine"
)

// These tests follow advice in situations that need a state machine of their own, or calls of
// the library.

func TestAdviceAboutTheStateMachine(t *testing.T) {
	depth.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		var stalls, fails atomic.Bool
		repaired := make(chan struct{})
		c := led(t, mustertest.Options{Machine: func(name string) statemachine.Machine {
			return &mustertest.Journal{Before: func(uint64, []statemachine.Entry) error {
				if name == "n2" && stalls.Load() {
					<-repaired
				}
				if name == "n2" && fails.Load() {
					return errors.New("a bug")
				}
				return nil
			}}
		}})
		stalls.Store(true)
		write(t, c.Member("n1"), 1, 1)
		askFor(t, c, "n2", "apply_stalled")
		close(repaired)
		time.Sleep(time.Minute) // a stall counts as ended only after a time without another one
		awaitNoReasons(t, c)

		fails.Store(true)
		write(t, c.Member("n1"), 1, 1)
		askFor(t, c, "n2", "stopped")
		fails.Store(false)
		c.Restart("n2")
		awaitNoReasons(t, c)
	})
}

func TestSplitVoteEndsByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := led(t, mustertest.Options{Founders: 2})
		if codes := mustertest.Reasons(allReasons(splitVotes(t, c))); !slices.Contains(codes, "vote_split") {
			t.Fatalf("got the reasons %v", codes)
		}
		awaitNoReasons(t, c)
	})
}

func awaitNoReasons(t *testing.T, c *mustertest.Cluster) {
	t.Helper()
	c.Agree(t.Context())
	c.Until(t.Context(), "no member waits", func() bool {
		// The disk of the machine that runs the test may be almost full.
		return !slices.ContainsFunc(mustertest.Reasons(allReasons(ask(t, c.Member("n1")))), func(code string) bool {
			return code != "disk_low"
		})
	})
}

func TestAdviceAboutWrongIDs(t *testing.T) {
	depth.NoRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := led(t, mustertest.Options{Founders: 1})
		n1, removed := c.Member("n1"), c.Join(t.Context(), "n2").Status().Self.ID
		if err := n1.Remove(t.Context(), removed); err != nil {
			t.Fatal(err)
		}
		c.Join(t.Context(), "n3")
		for _, id := range []cluster.NodeID{removed, 1} {
			if err := n1.Promote(t.Context(), id); err == nil || !strings.Contains(err.Error(), "`muster members`") {
				t.Errorf("promote %s: %v", id, err)
			}
		}
		rows := clustercmd.MemberRows(n1.Status())
		learner := rows[slices.IndexFunc(rows, func(r clustercmd.MemberRow) bool { return r.Role == cluster.Learner })]
		c.Until(t.Context(), "the listed ID is accepted", func() bool { return n1.Promote(t.Context(), learner.ID) == nil })
	})
}
