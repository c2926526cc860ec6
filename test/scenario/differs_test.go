package scenario_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// offsetHash is a counter whose hash includes a fault that the test sets, and that outlasts a restart.
type offsetHash struct {
	*counter
	fault *atomic.Uint64
}

func (c offsetHash) Hash() (uint64, error) { return uint64(c.n.Load()) + c.fault.Load(), nil }

// startWithFault starts a cluster in which the state of n1 differs while fault is not 0.
func startWithFault(t *testing.T, founders int) (c *mustertest.Cluster, fault *atomic.Uint64) {
	opt, fault := withFault(founders)
	return startCluster(t, opt), fault
}

// withFault returns the options for [startWithFault].
func withFault(founders int) (opt mustertest.Options, fault *atomic.Uint64) {
	fault = new(atomic.Uint64)
	opt = counters{}.options(0, func(name string, c *counter) statemachine.Memory {
		if name == "n1" {
			return offsetHash{c, fault}
		}
		return hashedCounter{counter: c}
	})
	opt.Founders = founders
	opt.Config = func(_ string, cfg *muster.Config) { cfg.HashInterval, cfg.Policy.TargetVoters = time.Second, founders }
	return opt, fault
}

// wantRefusal checks that m neither reads nor writes.
func wantRefusal(t *testing.T, m *mustertest.Member) {
	t.Helper()
	ctx := within(t, mustertest.Patience)
	for name, err := range map[string]error{
		"Ready":     m.Ready(ctx),
		"ReadIndex": errorOf(m.ReadIndex(ctx)),
		"ReadAhead": errorOf(private.NodeOf(m.Node).ReadAhead(ctx)),
		"Propose":   errorOf(m.Propose(ctx, []byte("x"))),
	} {
		if !errors.Is(err, muster.ErrStateDiffers) || errors.Is(err, muster.ErrUnknownOutcome) {
			t.Errorf("%s at %s: %v, want ErrStateDiffers", name, m.Name, err)
		}
	}
}

func TestDifferingMemberRefusesUntilItAgrees(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c, fault := startWithFault(t, 3)
		time.Sleep(3 * time.Second) // the members agree in a round that the restarts replay
		fault.Store(1000)
		propose(t, c.Member("n2"), "x")
		c.Until(ctx, "all name n1", func() bool { return allSay(c, reasoncode.StateDiffers, "n1 differs") })
		wantRefusal(t, c.Member("n1"))
		propose(t, c.Member("n2"), "x")

		// Without n3, no comparison can decide again.
		c.Crash("n1", "n2", "n3")
		c.Start("n1")
		if err := c.Member("n1").CheckState(); !errors.Is(err, muster.ErrStateDiffers) {
			t.Errorf("n1 has forgotten the difference: %v", err)
		}
		c.Start("n2")
		time.Sleep(10 * time.Second)
		wantRefusal(t, c.Member("n1"))
		if !why(c.Member("n1"), reasoncode.StateDiffers, "n1 differs from that of n2 and n3") {
			t.Errorf("n1 doesn't say why it refuses\n%s", c.Describe())
		}

		c.Start("n3")
		time.Sleep(10 * time.Second)
		fault.Store(0)
		c.Until(within(t, 5*time.Second), "n1 serves", func() bool { return c.Member("n1").CheckState() == nil })
		c.Restart("n1")
		propose(t, c.Member("n1"), "x")
	})
}

func TestDifferingMemberSaysThatComparisonsAreOff(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		opt, fault := withFault(3)
		interval := time.Second
		opt.Config = func(_ string, cfg *muster.Config) { cfg.HashInterval = interval }
		c := startCluster(t, opt)
		restartWith := func(d time.Duration) {
			c.Crash()
			interval = d
			fault.Store(0)
			c.Start()
			time.Sleep(time.Minute)
		}
		fault.Store(1000)
		c.Until(t.Context(), "n1 refuses", func() bool { return c.Member("n1").CheckState() != nil })
		time.Sleep(time.Second)

		restartWith(-1)
		wantRefusal(t, c.Member("n1"))
		if !why(c.Member("n1"), reasoncode.StateDiffers, "n1 no longer compares its state") {
			t.Errorf("n1 doesn't say why it keeps refusing\n%s", c.Describe())
		}
		restartWith(time.Second)
		propose(t, c.Member("n1"), "x")
	})
}

func TestMemberOfAReformedClusterServes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c, fault := startWithFault(t, 3)
		fault.Store(1000)
		c.Until(t.Context(), "n1 refuses", func() bool { return c.Member("n1").CheckState() != nil })
		c.Crash("n1", "n2", "n3")
		if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{}); err == nil || !strings.Contains(err.Error(), "its state differs") {
			t.Fatalf("a recovery has kept the wrong state without being told to: %v", err)
		}
		if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{Outdated: true}); err != nil {
			t.Fatal(err)
		}
		c.Start("n1")
		if err := c.Member("n1").CheckState(); err != nil {
			t.Error(err)
		}
	})
}

// An only voter can't give up leadership, so only Lead keeps it from deciding from its wrong state.
func TestDifferingLeaderDoesNoWork(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c, fault := startWithFault(t, 1)
		c.Join(ctx, "n2")
		c.Join(ctx, "n3")
		var working atomic.Bool
		go c.Member("n1").Lead(ctx, func(ctx context.Context, _ uint64) {
			working.Store(true)
			<-ctx.Done()
			working.Store(false)
		})
		c.Until(ctx, "the work runs", working.Load)
		fault.Store(1000)
		propose(t, c.Member("n2"), "x")
		c.Until(ctx, "the work ends", func() bool { return !working.Load() })
		wantRefusal(t, c.Member("n1"))
		fault.Store(0)
		c.Until(ctx, "the work runs again", working.Load)
	})
}
