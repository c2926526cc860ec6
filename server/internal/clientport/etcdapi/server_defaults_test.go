package etcdapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"math"
	"time"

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
	if cfg.Compress == nil {
		cfg.Compress = func(command []byte) []byte { return command }
	}
	if cfg.MovingToTLS == nil {
		cfg.MovingToTLS = func() bool { return false }
	}
	if cfg.Ready == nil {
		cfg.Ready = func(context.Context) error { return nil }
	}
	if cfg.Relay == nil {
		cfg.Relay = noRelay
	}
	if cfg.RelayedTLS == nil {
		cfg.RelayedTLS = func(context.Context) *tls.ConnectionState { return nil }
	}
	if cfg.Exempt == nil {
		cfg.Exempt = func(string) bool { return false }
	}
	if cfg.LeaderAgrees == nil {
		cfg.LeaderAgrees = func(context.Context) bool { return false }
	}
	if cfg.Closing == nil {
		cfg.Closing = func(context.Context) bool { return false }
	}
	if cfg.CheckData == nil {
		cfg.CheckData = func() error { return nil }
	}
	if cfg.SnapshotNote == nil {
		cfg.SnapshotNote = func(context.Context) snapshot.Note { return snapshot.Note{} }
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
