package typed_test

import (
	"bytes"
	"context"
	"errors"
	"log"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/typed"
)

// callsOf returns a call of each method that waits for the cluster. The condition of Wait never holds.
func callsOf[S, C, R any](r *typed.Replica[S, C, R], command C) map[string]func(context.Context) error {
	return map[string]func(context.Context) error{
		"Submit":     func(ctx context.Context) error { _, err := r.Submit(ctx, command); return err },
		"SubmitOnce": func(ctx context.Context) error { _, err := r.SubmitOnce(ctx, "key", command); return err },
		"Read":       func(ctx context.Context) error { return r.Read(ctx, func(*S) {}) },
		"Wait":       func(ctx context.Context) error { return r.Wait(ctx, func(*S) bool { return false }) },
		"ResetTime":  r.ResetTime,
		"Changes": func(ctx context.Context) (err error) {
			for _, err = range r.Changes(ctx, nil) {
			}
			return err
		},
	}
}

func callFor(ctx context.Context, timeout time.Duration, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return call(ctx)
}

// wantReason checks that err is a timeout whose text has the first reason of Why once.
func wantReason(t *testing.T, call string, err error, unknown bool) {
	t.Helper()
	waited, ok := errors.AsType[*muster.WaitError](err)
	if !ok || strings.Count(err.Error(), waited.Reasons[0].Text) != 1 || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%s: got %v, want a timeout with its reason", call, err)
	}
	if errors.Is(err, muster.ErrUnknownOutcome) != unknown || unknown && errors.Is(err, muster.ErrNotLeader) {
		t.Errorf("%s: got %v; want an unknown outcome: %v", call, err, unknown)
	}
}

// wantReasons checks the errors of all calls. They end during an attempt, and around the end of one.
func wantReasons[S, C, R any](t *testing.T, r *typed.Replica[S, C, R], command C) {
	t.Helper()
	for name, call := range callsOf(r, command) {
		for _, timeout := range []time.Duration{time.Second, 2 * time.Second, 2*time.Second + time.Millisecond} {
			wantReason(t, name, callFor(t.Context(), timeout, call), false)
		}
	}
}

func TestErrorsAndTheDefaultLoggerSayThatASeedIsDown(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetFlags(log.Flags())
	defer log.SetOutput(log.Writer())
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&logged, nil)))
	synctest.Test(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{})
		start := func(name string) *typed.Replica[int, int, int] {
			cfg := c.Config(name)
			cfg.Logger = nil
			r, err := typed.Start(t.Context(), cfg, func(*int, int, typed.Info) (int, error) { panic("a bug") }, nil)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { r.Node().Close() })
			return r
		}
		r := start("n1")
		start("n2")
		wantReasons(t, r, 1)
		err := callFor(t.Context(), time.Second, callsOf(r, 1)["Submit"])
		if !errors.Is(err, muster.ErrNotMember) || !strings.Contains(err.Error(), c.Config("n3").PeerListen) {
			t.Errorf("got %v, want the address of the seed", err)
		}
		start("n3")
		if _, err := r.Submit(t.Context(), 1); !errors.Is(err, typed.ErrPanicked) {
			t.Errorf("got %v", err)
		}
	})
	if !strings.Contains(logged.String(), "the apply function panicked") {
		t.Errorf("the default logger got:\n%s", &logged)
	}
}

func TestErrorsSayWhyThereIsNoLeader(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		c.submit(ctx, "n1", "", "first")
		c.Isolate("n1")
		time.Sleep(2 * time.Second)
		wantReasons(c.t, c.on["n1"], "a")

		c.Crash("n2", "n3")
		c.Restart("n1") // now Wait and Changes wait for the replay of the log
		wantReasons(c.t, c.on["n1"], "a")
	})
}

func TestUnknownOutcomeSaysThatTheQuorumIsLost(t *testing.T) {
	for _, name := range []string{"Submit", "SubmitOnce"} {
		for _, timeout := range []time.Duration{1500 * time.Millisecond, 2*time.Second + time.Millisecond, 5 * time.Second} {
			withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
				leader := c.Leader(ctx).Name
				c.submit(ctx, leader, "", "first")
				c.Isolate(leader)
				wantReason(c.t, name, callFor(ctx, timeout, callsOf(c.on[leader], "a")[name]), true)
			})
		}
	}
}

// A member that is down is no reason why a condition doesn't hold, or why a command was rejected.
func TestErrorsHaveNoReasonWhileTheClusterWorks(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		leader := c.Leader(ctx).Name
		c.Crash(c.Others(leader)[0])
		time.Sleep(5 * time.Second)
		calls := callsOf(c.on[leader], "bad")
		for name, want := range map[string]error{"Wait": context.DeadlineExceeded, "Changes": context.DeadlineExceeded, "Submit": errBad} {
			if err := callFor(ctx, time.Second, calls[name]); !errors.Is(err, want) || errors.As(err, new(*muster.WaitError)) {
				t.Errorf("%s: got %v, want only %v", name, err, want)
			}
		}
	})
}
