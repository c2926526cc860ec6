// Package founding keeps nodes from founding an empty cluster while its backups exist, and restores those backups if
// the configuration asks for that. docs/operate/backups/restore.md describes it for operators.
//
// A node with a backup target may not found a cluster at first; see [member.Hold]. It may always join a running cluster.
// While it finds none, it polls the target until it may found an empty cluster or has restored the backups.
//
// Every founder restores by itself, in a subdirectory, while its node keeps looking for a cluster. The first to finish
// restarts as a restored node, exactly as after `muster restore`. The others then give up their restores, and join it.
package founding

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service"
)

// Config configures [Service].
type Config struct {
	// Cluster is the name that the node has after a loss of its disk. Under etcd's flags, its cluster may have another.
	Cluster     string
	Target      target.Config // without a location, the node founds a cluster freely
	Allowed     *target.Allowlist
	AutoRestore bool
	Identities  []string // files with the private keys
	// CheckToken returns an error if a restored node would not start with this node's cluster token.
	CheckToken func() error

	Hold *member.Hold // must have been set before the node has started
	// StopThen stops the server, and calls a function whose result is the server's error.
	StopThen func(func() error)
}

const (
	// nodePoll is the time between two checks of the node's state.
	nodePoll = 50 * time.Millisecond
	// minPause and maxPause bound the interval at which the target is polled.
	minPause, maxPause = 250 * time.Millisecond, 5 * time.Second
	// slowTarget is the time after which a target that has not responded is reported.
	slowTarget = 3 * time.Second
)

type founding struct {
	*service.Member
	Config

	growth   growth
	failure  failure
	restored bool        // the server stops, to start as the restored node
	released atomic.Bool // the hold has ended
}

// Service returns the service that decides whether this node may found an empty cluster.
func Service(m *service.Member, cfg Config) service.Service {
	f := &founding{Member: m, Config: cfg}
	return service.Service{Run: f.run, Routes: map[string]adminapi.Func{"POST /v1/backup/start-empty": f.serveStartEmpty}}
}

func (f *founding) isMember() bool { return !f.Node.Glance().ClusterID.IsZero() }

func (f *founding) run(ctx context.Context) {
	_ = f.Files().RemoveAll(datadir.Prepared(f.DataDir)) // of a restore that was interrupted; the next one tries again
	if f.Target.Location == "" {
		return
	}
	ctx = fsys.NewContext(ctx, f.Files())
	for pause := time.Duration(0); !f.isMember(); {
		next := nodePoll
		if f.Hold.Held() {
			why := f.decide(ctx)
			if f.restored {
				return
			}
			f.Hold.Set(why)
			f.released.Store(why == nil)
			pause = wait.Backoff(pause, minPause, maxPause)
			next = pause
		}
		if wait.Sleep(ctx, next) != nil {
			return
		}
	}
	f.keepChecking(ctx)
}

// decide lists the target once. It returns why the node must not found an empty cluster, or nil if it may.
func (f *founding) decide(ctx context.Context) *event.Reason {
	name, location := f.Cluster, f.Target.Location
	slow := time.AfterFunc(slowTarget, func() { f.Hold.Set(new(diagnose.TargetUnknown(location, "it does not respond"))) })
	defer slow.Stop()
	t, all, err := f.find(ctx, false)
	var order *archive.Order
	if err == nil {
		defer t.Close()
		order, err = all.ReadOrder(ctx, t, name)
	}
	slow.Stop()
	filled := all.Filled()
	switch {
	case err != nil && !errors.Is(err, target.ErrNoDirectory):
		return new(diagnose.TargetUnknown(location, err.Error()))
	case order != nil && f.Clock.Now().Sub(order.Time).Abs() < archive.OrderLifetime:
		return nil
	case len(filled) > 0 && f.AutoRestore:
		return new(f.restoreNewest(ctx, t, all))
	case len(filled) > 0:
		return new(diagnose.BackupsExist(location, name, filled.Names()))
	case f.AutoRestore:
		return new(diagnose.FoundingNeedsOrder(location, name))
	}
	return nil
}

// find opens the target, and returns the series of this cluster's name. After an error, the target is closed.
func (f *founding) find(ctx context.Context, create bool) (target.Target, archive.Lineage, error) {
	t, err := target.Open(ctx, f.Target, target.Options{FS: f.Files(), Allowed: f.Allowed, Create: create})
	if err != nil {
		return nil, nil, err
	}
	all, err := archive.FindLineage(ctx, t, f.Cluster)
	if err != nil {
		t.Close()
		return nil, nil, err
	}
	return t, all, nil
}

// StartEmpty is the body of a request for POST /v1/backup/start-empty.
type StartEmpty struct {
	// IgnoreBackups permits the empty cluster even if the target has backups of its name.
	IgnoreBackups bool `json:"ignore_backups,omitempty"`
}

// StartedEmpty is the response to a [StartEmpty].
type StartedEmpty struct {
	admin.Done
	Changed bool `json:"changed,omitempty"` // the request has written a start-empty file
}

// serveStartEmpty writes the order that lets the nodes found an empty cluster.
func (f *founding) serveStartEmpty(ctx context.Context, r *http.Request) (any, error) {
	var request StartEmpty
	if err := adminapi.ReadJSON(r, &request); err != nil {
		return nil, err
	}
	switch {
	case f.isMember():
		return admin.Done{Done: "this node is in a cluster already; nothing was changed"}, nil
	case f.released.Load():
		return admin.Done{Done: "this node may found an empty cluster already; nothing was changed"}, nil
	case !f.Hold.Held():
		return nil, refusal("this node doesn't wait because of backups; `muster why` says what it waits for")
	}
	t, all, err := f.find(ctx, true)
	if err != nil {
		return nil, refusal("the order is kept on the target, which can't be read: %v", err)
	}
	defer t.Close()
	if filled := all.Filled(); len(filled) > 0 && !request.IgnoreBackups {
		return nil, refusal("%s has backups of the cluster %s, in %s; to start without their data, add --ignore-backups",
			f.Target.Location, f.Cluster, filled.Names())
	}
	if err := all.WriteOrder(ctx, t, f.Cluster, f.Clock.Now()); err != nil {
		return nil, fmt.Errorf("write the order to the target: %w", err)
	}
	f.Log.Warn("an operator has allowed an empty cluster", "cluster", f.Cluster, "ignored_backups", all.Names())
	const done = "the nodes may found an empty cluster within the next hour; no backups were deleted"
	return StartedEmpty{admin.Done{Done: done}, true}, nil
}

func refusal(format string, args ...any) error {
	return fmt.Errorf("%w: %w", muster.ErrRefused, wording.Errorf(format, args...))
}
