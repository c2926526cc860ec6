package etcdapi

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// newServer is like [New], but fills in the required fields that a test has left out.
func newServer(cfg Config) *Server {
	cfg.RequestTimeout = cmp.Or(cfg.RequestTimeout, 7*time.Second)
	cfg.PeerScheme = cmp.Or(cfg.PeerScheme, "http")
	cfg.MinLeaseTTL = cmp.Or(cfg.MinLeaseTTL, 2)
	cfg.ElectionTimeout = cmp.Or(cfg.ElectionTimeout, time.Second)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.Guard = cmp.Or(cfg.Guard, compare.NewGuard())
	if cfg.Member == nil {
		cfg.Member = new(fakeMember)
	}
	if cfg.Relay == nil {
		cfg.Relay = noRelay
	}
	if cfg.Exempt == nil {
		cfg.Exempt = func(string) bool { return false }
	}
	if cfg.Budget == nil {
		cfg.Budget = budget.New(budget.DefaultLimit, cfg.Log)
	}
	if cfg.Intake == nil {
		cfg.Intake = budget.NewIntake(budget.DefaultLimit, math.MaxInt64)
	}
	if cfg.RangeWrites == nil {
		cfg.RangeWrites = NewRangeWrites(nil)
	}
	return New(cfg)
}

func noRelay(context.Context) Relay { return nil }

// fakeMember is a server without obstacles, except that it may be starting.
type fakeMember struct{ starting atomic.Bool }

func (m *fakeMember) Obstacles() Obstacles {
	return Obstacles{Starting: m.starting.Load(), RedirectChanged: context.Background()}
}
func (*fakeMember) Reconsider() bool                           { return true }
func (*fakeMember) LeaderAgrees(context.Context) bool          { return false }
func (*fakeMember) CheckData() error                           { return nil }
func (*fakeMember) SnapshotNote(context.Context) snapshot.Note { return snapshot.Note{} }
