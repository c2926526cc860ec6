package scenario_test

import (
	"context"
	"errors"
	"io"
	"log"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/mustertest"
)

// errorOf returns the second of two results.
func errorOf[T any](_ T, err error) error { return err }

// quorumCalls returns the calls of m that need a leader and a quorum.
func quorumCalls(m *mustertest.Member) map[string]func(context.Context) error {
	x, urls := []byte("x"), []string{"http://n9:2380"}
	calls := map[string]func(context.Context) error{
		"Ready":            m.Ready,
		"Leave":            m.Leave,
		"LeaveBelowFloor":  m.LeaveBelowFloor,
		"WaitForVoters":    func(ctx context.Context) error { return m.WaitForVoters(ctx, 3) },
		"Propose":          func(ctx context.Context) error { return errorOf(m.Propose(ctx, x)) },
		"Commit":           func(ctx context.Context) error { return errorOf(private.NodeOf(m.Node).Commit(ctx, x)) },
		"ProposeAll":       func(ctx context.Context) error { return errorOf(m.ProposeAll(ctx, [][]byte{x, x})) },
		"ReadIndex":        func(ctx context.Context) error { return errorOf(m.ReadIndex(ctx)) },
		"ReadAhead":        func(ctx context.Context) error { return errorOf(private.NodeOf(m.Node).ReadAhead(ctx)) },
		"Backup":           func(ctx context.Context) error { return errorOf(m.Backup(ctx, io.Discard)) },
		"Plan":             func(ctx context.Context) error { return errorOf(m.Plan(ctx, "")) },
		"Announce":         func(ctx context.Context) error { return errorOf(private.NodeOf(m.Node).Announce(ctx, urls, true)) },
		"SupportedVersion": func(ctx context.Context) error { return errorOf(m.SupportedVersion(ctx)) },
		"RequireVersion":   func(ctx context.Context) error { return m.RequireVersion(ctx, 1) },
		"Remove":           func(ctx context.Context) error { return m.Remove(ctx, 9) },
		"Promote":          func(ctx context.Context) error { return m.Promote(ctx, 9) },
		"Readdress":        func(ctx context.Context) error { return private.NodeOf(m.Node).Readdress(ctx, 9, urls) },
		"Transfer":         func(ctx context.Context) error { return m.Transfer(ctx, 0) },
		"SetPolicy":        func(ctx context.Context) error { return m.SetPolicy(ctx, map[string]string{"paused": "x"}, "") },
		"Lead":             func(ctx context.Context) error { return m.Lead(ctx, func(context.Context, uint64) {}) },
	}
	a := private.AuthorityOf(m.Authority())
	calls["Sync"] = func(ctx context.Context) error { return errorOf(a.Sync(ctx)) }
	calls["RevokeToken"] = func(ctx context.Context) error { return a.RevokeToken(ctx, "x") }
	calls["AddToken"] = func(ctx context.Context) error { return a.AddToken(ctx, muster.NewToken(0)) }
	calls["Rotate"], calls["ForceRetire"], calls["RevokeAll"] = a.Rotate, a.ForceRetire, a.RevokeAll
	return calls
}

// withTokenAndNoLogger configures the members like the program in the README.
func withTokenAndNoLogger() mustertest.Options {
	token := muster.NewToken(0)
	return mustertest.Options{Config: func(_ string, cfg *muster.Config) {
		cfg.Token, cfg.Logger, cfg.HeartbeatInterval, cfg.ElectionTimeout = token, nil, 0, 0
	}}
}

// wantExplained checks that each call of m that waits fails with an error that contains text, both if its context ends
// during the call and if it has ended before.
func wantExplained(t *testing.T, m *mustertest.Member, text string) {
	t.Helper()
	for name, call := range quorumCalls(m) {
		ctx := within(t, 300*time.Millisecond)
		for range 2 {
			if err := call(ctx); err == nil || strings.Count(err.Error(), text) != 1 {
				t.Errorf("%s: the error doesn't say %q once: %v", name, text, err)
			}
			<-ctx.Done()
		}
	}
}

func TestErrorsNameTheSeedThatIsDown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := mustertest.New(t, withTokenAndNoLogger())
		c.Start("n1", "n2")
		time.Sleep(time.Second)
		n1 := c.Member("n1")
		wantExplained(t, n1, "n3:2380 has not responded")
		if _, err := n1.Propose(t.Context(), nil); !errors.Is(err, muster.ErrNotMember) {
			t.Errorf("Propose: %v, want ErrNotMember", err)
		}
	})
}

func TestErrorsExplainALostQuorum(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, withTokenAndNoLogger())
		leader := c.Leader(t.Context())
		others := c.Others(leader.Name)
		c.Crash(others...)
		_, err := leader.Propose(within(t, 500*time.Millisecond), []byte("x")) // the leader has not stepped down yet
		if !errors.Is(err, muster.ErrUnknownOutcome) || !errors.Is(err, context.DeadlineExceeded) ||
			!strings.Contains(err.Error(), others[0]) || !strings.Contains(err.Error(), others[1]) {
			t.Errorf("Propose on the leader: %v", err)
		}
		time.Sleep(5 * time.Second)
		wantExplained(t, leader, "1 of 3 voters")
	})
}

// The server refuses thousands of requests per second while it has no cluster.
func TestFailingCallsShareTheirReasons(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // not in parallel, because AllocsPerRun counts in the whole process
		c := mustertest.New(t, mustertest.Options{})
		c.Start("n1")
		time.Sleep(time.Second)
		n1 := c.Member("n1")
		if n := testing.AllocsPerRun(100, func() { _ = n1.Explain(muster.ErrNotMember) }); n > 1 {
			t.Errorf("Explain allocates %v times", n)
		}
	})
}

// defaultLog records what is written to slog.Default.
type defaultLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *defaultLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *defaultLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// recordDefaultLog replaces slog.Default until the end of t, which must not run in parallel with other tests.
func recordDefaultLog(t *testing.T) *defaultLog {
	l, old, flags := new(defaultLog), slog.Default(), log.Flags()
	slog.SetDefault(slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug})))
	t.Cleanup(func() {
		slog.SetDefault(old)
		log.SetOutput(os.Stderr)
		log.SetFlags(flags)
	})
	return l
}

func TestWaitsAreLoggedWithoutALogger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mustertest.New(t, withTokenAndNoLogger())
		c.Start("n1", "n2")
		logged := recordDefaultLog(t)
		for _, d := range []time.Duration{4500 * time.Millisecond, time.Minute} {
			time.Sleep(d)
			if text := logged.String(); strings.Count(text, "\n") != 2 || strings.Count(text, `level=WARN msg="n3:2380`) != 2 {
				t.Fatalf("after %v, want one warning from each node, got:\n%s", d, text)
			}
		}
		c.Start("n3")
		c.Ready(t.Context())
		c.Crash("n2", "n3")
		time.Sleep(7 * time.Second)
		if text := logged.String(); !strings.Contains(text, "node=n1 reason=no_quorum_reachable") {
			t.Errorf("the lost quorum is not logged:\n%s", text)
		}
	})
}

func TestHealthyClusterLogsNothingWithoutALogger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logged := recordDefaultLog(t)
		c := mustertest.New(t, withTokenAndNoLogger())
		for range 2 {
			c.Start()
			c.Ready(t.Context())
			propose(t, c.Member("n1"), "x")
			time.Sleep(15 * time.Second)
			c.Stop(t.Context(), c.Running()...)
		}
		if text := logged.String(); text != "" {
			t.Errorf("logged:\n%s", text)
		}
	})
}
