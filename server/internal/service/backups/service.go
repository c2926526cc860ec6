package backups

import (
	"context"
	"crypto/rand"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/space"
)

// backups is the backup service on one member.
type backups struct {
	*service.Member
	Clock    clock.Clock // the time on which most members agree; shadows Member.Clock
	dissent  dissent
	lastTime clock.Reading // the last reading of Clock by recordJumps, its only user
	journal  journal.Store
	disk     func() admin.DiskUsage
	runID    string // random; see readiness

	allowed    *target.Allowlist // nil: see checkNewTarget
	configured target.Config     // the target in this member's configuration, if any

	spaceUsers sync.Map // for each call of whileSpaceLasts: a channel that its end closes, and its cancel function

	cached   atomic.Pointer[state]
	uploader atomic.Pointer[uploader] // nil unless this member uploads
	notSet   atomic.Pointer[string]   // why this member's configuration is not applied yet; nil: it is

	lastShipped atomic.Uint64         // journal position up to which this member has put its changes on the target
	saving      mutex                 // is locked during saveAlone
	saved       atomic.Pointer[saved] // see savedSince
}

// Service returns the service that takes the cluster's backups. The settings come from this member's configuration, and
// may be nil. The allowlist restricts which targets the member may use. usage measures the store and the disk.
func Service(
	m *service.Member, configured *Settings, allowed *target.Allowlist, reserve *space.Reserve, usage func() admin.DiskUsage,
) service.Service {
	s := &backups{Member: m, journal: m.Store.Journal(), allowed: allowed, saving: newMutex(), runID: rand.Text()}
	if configured != nil {
		s.configured = configured.Config
	}
	s.Clock = func() time.Time { return s.readClock(m.Context).Now }
	m.StampTime = func(ctx context.Context) time.Time { return s.readClock(ctx).Now }
	s.disk = func() admin.DiskUsage {
		d := usage()
		d.Free = reserve.Unreserved(d.Free) // space that is reserved for deletes and compactions doesn't count
		return d
	}
	reserve.OnShortage(s.yield)
	return service.Service{
		Run: func(ctx context.Context) {
			var group sync.WaitGroup
			defer group.Wait()
			group.Go(func() { s.limitPending(ctx) })
			group.Go(func() { s.trackHeld(ctx) })
			group.Go(func() { s.saveWhileStuck(ctx) })
			group.Go(func() { s.saveSafeguardsWhileStuck(ctx) })
			if configured != nil {
				// Apply this member's configuration first, because it may change the backup target or the encryption
				// keys.
				applied := s.Node.Ready(ctx) == nil && s.tryConfiguration(ctx, *configured) == nil
				group.Go(func() {
					if !applied {
						s.retryConfiguration(ctx, *configured)
					}
					s.warnOfOverrides(ctx, *configured)
				})
			}
			s.uploadWhileChosen(ctx)
		},
		Flush:    s.saveAtStop,
		Lead:     s.assign,
		Requests: map[byte]muster.RequestHandler{service.BackupRequest: s.respond},
		Routes: map[string]adminapi.Func{
			"GET /v1/backup":          func(ctx context.Context, _ *http.Request) (any, error) { return s.status(ctx) },
			"POST /v1/backup":         s.serveSet,
			"POST /v1/backup/off":     s.serveOff,
			"POST /v1/backup/dismiss": s.serveDismiss,
			"POST /v1/backup/ship":    s.serveShip,
			"POST /v1/backup/now":     s.serveJob("a full backup", func(r *backupRecord) *Job { return &r.NowJob }),
			"POST /v1/backup/save":    s.serveSave,
			"POST /v1/backup/verify":  s.serveJob("a verification", func(r *backupRecord) *Job { return &r.VerifyJob }),
			"POST /v1/backup/hold":    s.serveHold,
			"POST /v1/backup/release": s.serveRelease,
			"GET /v1/backup/list":     s.serveList,
			"GET /v1/backup/files":    s.serveFiles,
			"GET /v1/backup/file":     s.serveFile,
		},
		Why:    s.why,
		Gauges: s.gauges,
	}
}

// Timing of the service's loops, which sleep until the backup record changes or their next task is due.
const (
	// minPause is the shortest wait in a backup loop. It prevents spinning if a task is still due after an attempt.
	minPause = 50 * time.Millisecond
	// clockCheckInterval is how often a wait for a wall-clock time rereads the clock, in case the clock has jumped.
	clockCheckInterval = time.Second
	// diskCheckInterval is the time between two checks of the free disk space.
	diskCheckInterval = 500 * time.Millisecond
)

// changedSince reports whether the replicated backup state has changed since st was read. Removing uploaded entries
// from the store's journal of changes counts too.
func (s *backups) changedSince(st *state) bool { return s.journal.State().Version != st.version }

// awaitChange waits until the replicated backup state has changed since st was read, or the timeout has passed. It
// returns false if ctx has ended.
func (s *backups) awaitChange(ctx context.Context, st *state, timeout time.Duration) bool {
	return s.Changes.Await(ctx, max(timeout, minPause), func() bool { return s.changedSince(st) })
}

// uploadWhileChosen runs an [uploader] whenever this member is assigned to upload the cluster's backups. Each
// assignment, called an epoch, gets a new uploader.
func (s *backups) uploadWhileChosen(ctx context.Context) {
	for ctx.Err() == nil {
		switch st := s.current(); {
		case !st.On || st.err != nil || st.Uploader != s.Node.Glance().Self:
			s.awaitChange(ctx, st, wait.NoTimeout)
		case st.Owner != ownerOf(s.Node.Status()): // the node's status may lag behind its store
			s.awaitChange(ctx, st, s.ElectionTimeout)
		default:
			u := newUploader(s, st)
			s.uploader.Store(u)
			_ = s.runWhile(ctx, func(now *state) bool { return now.Epoch == u.epoch }, u.run) // it ends only with its context
			s.uploader.Store(nil)
		}
	}
}

// runWhile calls work with a context that is canceled once valid returns false for the replicated backup state.
func (s *backups) runWhile(ctx context.Context, valid func(*state) bool, work func(context.Context) error) error {
	ctx, stop := wait.Go(ctx, func(ctx context.Context) {
		for st := s.current(); valid(st) && s.awaitChange(ctx, st, wait.NoTimeout); {
			st = s.current()
		}
	})
	defer stop()
	return work(ctx)
}

// backoff is a pause that doubles with each failure.
type backoff struct {
	pause time.Duration
	until time.Time
}

// failed records a failure and starts the next backoff delay, within the given bounds.
func (b *backoff) failed(least, most time.Duration) {
	b.pause = wait.Backoff(b.pause, least, most)
	b.until = time.Now().Add(b.pause)
}

// remaining returns the time until the pause ends, or 0.
func (b *backoff) remaining() time.Duration { return max(time.Until(b.until), 0) }

// over reports whether the pause has ended.
func (b *backoff) over() bool { return !time.Now().Before(b.until) }

// mutex is a FIFO lock whose waiters can be canceled through their context.
type mutex chan struct{}

func newMutex() mutex { return make(mutex, 1) }

// do calls f while m is locked.
func (m mutex) do(ctx context.Context, f func() error) error {
	select {
	case m <- struct{}{}:
		defer func() { <-m }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}
