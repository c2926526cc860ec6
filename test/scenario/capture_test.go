package scenario_test

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

// counter is a state in memory that counts commands.
type counter struct {
	n atomic.Int64

	applyTime time.Duration
	saveTime  time.Duration
	padding   int           // bytes that Save adds
	onSave    func(n int64) // may be nil
}

func (c *counter) Apply([]byte) statemachine.Result {
	time.Sleep(c.applyTime)
	return c.n.Add(1)
}

func (c *counter) Save(w io.Writer) error {
	if c.onSave != nil {
		c.onSave(c.n.Load())
	}
	// Large writes, so that an interrupted Save notices it.
	for left := c.saveTime; left > 0; left -= 10 * time.Second {
		time.Sleep(min(left, 10*time.Second))
		if _, err := w.Write(make([]byte, 256<<10)); err != nil {
			return err
		}
	}
	_, err := w.Write(binary.BigEndian.AppendUint64(make([]byte, c.padding), uint64(c.n.Load())))
	return err
}

func (c *counter) Load(r io.Reader) error {
	b, err := io.ReadAll(r)
	if err == nil {
		c.n.Store(int64(binary.BigEndian.Uint64(b[len(b)-8:])))
	}
	return err
}

func (c *counter) clone() *counter {
	clone := &counter{saveTime: c.saveTime, padding: c.padding, onSave: c.onSave}
	clone.n.Store(c.n.Load())
	return clone
}

type capturedCounter struct{ *counter }

func (c capturedCounter) Capture() statemachine.Saver { return c.clone() }

// counters makes the state machines of a cluster, and remembers the last one of each member.
type counters map[string]*counter

func (all counters) options(logBytes int64, wrap func(name string, c *counter) statemachine.Memory) mustertest.Options {
	return mustertest.Options{
		Machine: func(name string) statemachine.Machine {
			all[name] = &counter{}
			return statemachine.InMemory(wrap(name, all[name]))
		},
		Config: func(_ string, cfg *muster.Config) { cfg.SnapshotLogBytes = logBytes },
	}
}

func TestCapturedSnapshotDoesNotDelayRequests(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, all := t.Context(), counters{}
		var saves atomic.Int64
		c := startCluster(t, all.options(16<<10, func(_ string, c *counter) statemachine.Memory {
			c.saveTime, c.onSave = 2*time.Second, func(int64) { saves.Add(1) }
			return capturedCounter{c}
		}))
		for i := range 100 {
			began, m := time.Now(), c.Member(c.Founders()[i%3])
			proposeMany(t, m, "x", 1, 1000)
			if _, err := m.ReadIndex(ctx); err != nil || time.Since(began) > 50*time.Millisecond {
				t.Fatalf("a write and a read took %v: %v", time.Since(began), err)
			}
			time.Sleep(50 * time.Millisecond)
		}
		if saves.Load() < 3 {
			t.Fatalf("only %d snapshots were taken", saves.Load())
		}
		c.Restart() // from snapshots that must hold the state at their own index
		c.Ready(ctx)
		for name, m := range all {
			if got := m.n.Load(); got != 100 {
				t.Errorf("%s has counted %d commands after its restart, want 100", name, got)
			}
		}
	})
}

func TestInstallAndCloseInterruptACapturedSnapshot(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, all := t.Context(), counters{}
		var saves atomic.Int64
		c := startCluster(t, all.options(4<<10, func(name string, c *counter) statemachine.Memory {
			if name == "n3" {
				c.saveTime, c.onSave = time.Hour, func(int64) { saves.Add(1) }
			}
			return capturedCounter{c}
		}))
		n1, written := c.Member("n1"), int64(0)
		writeUntil := func(what string, ok func() bool) {
			c.Until(ctx, what, func() bool { proposeMany(t, n1, "x", 1, 1000); written++; return ok() })
		}
		if err := n1.Transfer(ctx, id(n1)); err != nil {
			t.Fatal(err)
		}
		writeUntil("n3 saves", func() bool { return saves.Load() == 1 })
		c.Isolate("n3")
		writeUntil("n3 needs a snapshot", func() bool { return n1.Status().First > c.Member("n3").Status().Last+1 })
		c.Heal()
		c.Until(ctx, "n3 has caught up by a snapshot", func() bool {
			return all["n3"].n.Load() == written && c.Member("n3").Saw("snapshot_installed")
		})
		writeUntil("n3 saves again", func() bool { return saves.Load() == 2 })
		c.Crash("n3") // reports an error if Close gives up
	})
}

func TestSnapshotsAreStaggeredAndGrowWithTheState(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var mu sync.Mutex
		var saves []int64 // the number of commands at each Save of any member
		c := startCluster(t, counters{}.options(360_000, func(_ string, c *counter) statemachine.Memory {
			c.padding = 1_080_000
			c.onSave = func(n int64) {
				mu.Lock()
				defer mu.Unlock()
				saves = append(saves, n)
			}
			return c
		}))
		for i := range 150 {
			if i == 70 {
				c.Restart()
				c.Ready(t.Context())
			}
			propose(t, c.Member("n1"), strings.Repeat("x", 24_000))
			time.Sleep(50 * time.Millisecond)
		}
		mu.Lock()
		defer mu.Unlock()
		slices.Sort(saves)
		// Each member saves once within 15 commands, and then after every 45.
		if len(saves) < 9 || len(saves) > 12 {
			t.Errorf("got snapshots after %v commands, want 3 or 4 for each member", saves)
		}
		for i := 1; i < len(saves); i++ {
			if saves[i]-saves[i-1] < 3 {
				t.Fatalf("two members have taken a snapshot at about the same time: %v", saves)
			}
		}
	})
}

// jsonCodec can't encode an infinite number.
type jsonCodec struct{}

func (jsonCodec) Marshal(v any) ([]byte, error)      { return json.Marshal(v) }
func (jsonCodec) Unmarshal(data []byte, v any) error { return json.Unmarshal(data, v) }

// A command can lead to a state that can't be encoded. If that stopped the members, it would stop
// all of them at every start.
func TestUnsavableStateKeepsRunning(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, cfg := t.Context(), mustertest.New(t, mustertest.Options{Founders: 1}).Config("n1")
		cfg.SnapshotLogBytes = 1
		type state struct{ Inverse float64 }
		invert := func(s *state, x float64, _ typed.Info) (bool, error) { s.Inverse = 1 / x; return true, nil }
		r, err := typed.Start(ctx, cfg, invert, &typed.Options{Codec: jsonCodec{}})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Node().Close()
		for _, x := range []float64{0, 2} {
			if _, err := r.Submit(ctx, x); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second)
			reasons := mustertest.Reasons(r.Node().Why())
			if failed := slices.Contains(reasons, reasoncode.SnapshotFailed); failed != (x == 0) || r.Node().Err() != nil {
				t.Errorf("with the state 1/%v: got the reasons %v", x, reasons)
			}
			if _, err := r.Node().Backup(within(t, time.Minute), io.Discard); errors.Is(err, statemachine.ErrUnsavable) != (x == 0) {
				t.Errorf("backup of the state 1/%v: %v", x, err)
			}
		}
	})
}

func TestCommandSkippedByASnapshotHasAnUnknownOutcome(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, counters{}.options(1<<10, func(_ string, c *counter) statemachine.Memory { return c }))
		leader := c.Leader(ctx)
		c.Isolate(leader.Name)
		result := make(chan error, 1)
		go func() {
			_, err := leader.Propose(ctx, []byte("x"))
			result <- err
		}()
		c.Until(ctx, "the leader steps down", func() bool { return leader.Status().Leader == 0 })
		next := c.Leader(ctx)
		c.Until(ctx, "the old leader needs a snapshot", func() bool {
			proposeMany(t, next, "x", 1, 500)
			return next.Status().First > leader.Status().Last+1
		})
		c.Heal()
		select {
		case err := <-result:
			if !errors.Is(err, muster.ErrUnknownOutcome) {
				t.Errorf("got %v, want an unknown outcome", err)
			}
		case <-time.After(10 * time.Second):
			t.Error("Propose still waits")
		}
	})
}

func TestSnapshotsStayStaggeredAfterAnInstall(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		var mu sync.Mutex
		at := map[string][]int64{}
		c := startCluster(t, counters{}.options(60<<10, func(name string, c *counter) statemachine.Memory {
			c.onSave = func(n int64) { mu.Lock(); at[name] = append(at[name], n); mu.Unlock() }
			return c
		}))
		members := c.Member("n1").Status().Members
		f, l := c.Member(members[0].Name), c.Member(members[1].Name)
		if err := l.Transfer(ctx, id(l)); err != nil {
			t.Fatal(err)
		}
		write := func(n int) {
			for range n {
				proposeMany(t, l, "x", 1, 1000)
				time.Sleep(50 * time.Millisecond)
			}
		}
		write(130)
		c.Isolate(f.Name)
		write(150)
		c.Heal()
		c.Agree(ctx)
		write(200)
		mu.Lock()
		defer mu.Unlock()
		t.Logf("leader %s, %s installed; snapshots at %v", l.Name, f.Name, at)
		a, b := at[f.Name], at[l.Name]
		if d := a[len(a)-1] - b[len(b)-1]; d > -3 && d < 3 {
			t.Error("both take their snapshots at the same time")
		}
	})
}
