// Package audit writes the audit log: one line of JSON for each request of a client, which says who did
// what, and with which result. docs/operate/security/audit.md describes the records.
//
// A record gets only the fields that this package names one by one. So a value, a password or a token
// can't reach the log, even from a method or a route that is added later. A token that a caller sends in the
// place of a name is removed from the field.
//
// Requests put their records into a queue of limited size, and never wait for the file.
package audit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

const (
	// maxPending is the memory in bytes for records that are not written yet.
	maxPending = 32 << 20
	// batchBytes is the size of each write, unless a single record is larger. Pipe writes of up to this size are
	// atomic.
	batchBytes = 4096
	// pause is how long the writer lets records collect after it has emptied the queue.
	pause = 2 * time.Millisecond
	// closeTimeout is how long a member that stops waits for pending records.
	closeTimeout = time.Second
	// reportTime is how long a write to the audit log may take before it is reported as hanging. It is also how long
	// lost audit records continue to be reported.
	reportTime = 5 * time.Second
)

var errSlow = errors.New("records arrive faster than they are written")

// Config configures a Log.
type Config struct {
	File    string  // a path, or [Stdout]
	FS      fsys.FS // holds File; nil: fsys.OS
	NoReads bool    // reads are recorded only if the caller is refused
	Node    string  // the name of this member
	Logger  *slog.Logger
	Clock   clock.Clock // for the times in records
	// Secrets lists strings to keep out of the log, for secrets that have no recognizable format.
	Secrets []string

	// User returns the authenticated user of a request, or "". It must not block.
	User func(context.Context) string
	// HTTPContext converts an HTTP request to the context that User expects.
	HTTPContext func(*http.Request) context.Context
	// Exempt reports whether a gRPC method belongs to the embedding program.
	Exempt func(method string) bool
}

// Log is an audit log. Its exported methods are safe for concurrent use. On a nil *Log they do nothing.
type Log struct {
	cfg  Config
	out  io.WriteCloser
	wake chan struct{} // has an element when there may be work for the writer
	done chan struct{} // closed when the writer has ended

	mu       sync.Mutex
	queue    []batch
	queued   uint64 // records in the queue and in the current write
	stats    Stats
	gap      gap       // the losses that no RecordsLost record has reported yet
	lastLoss time.Time // zero: none
	cause    error     // of the last loss
	writing  time.Time // when the current write began; zero: none
	closing  bool
}

// Stats counts the audit records since the start.
type Stats struct {
	Written, Lost uint64
	PendingBytes  int // memory of the records that are not written yet
}

// batch holds whole lines of the audit log for one write to its file.
type batch struct {
	lines       []byte
	first, last time.Time
}

// gap describes lost audit records.
type gap struct {
	count       uint64
	first, last time.Time
}

func (g *gap) add(other gap) {
	if g.count == 0 || other.first.Before(g.first) {
		g.first = other.first
	}
	if other.last.After(g.last) {
		g.last = other.last
	}
	g.count += other.count
}

// New returns a running audit log, or nil if cfg.File is empty. To stop it, close the result of [Log.Service].
func New(cfg Config) *Log {
	if cfg.File == "" {
		return nil
	}
	return start(cfg, newFile(cmp.Or(cfg.FS, fsys.OS), cfg.File))
}

func start(cfg Config, out io.WriteCloser) *Log {
	l := &Log{cfg: cfg, out: out, wake: make(chan struct{}, 1), done: make(chan struct{})}
	l.add(l.begin("AuditStarted", maxRecordBytes), maxPending)
	go l.write()
	return l
}

// Service returns a service that reports lost audit records. Closing the service closes the log.
func (l *Log) Service() service.Service {
	if l == nil {
		return service.Service{}
	}
	return service.Service{Run: l.warn, Why: l.why, Close: l.close}
}

// Stats returns the current counts.
func (l *Log) Stats() Stats {
	if l == nil {
		return Stats{}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stats
}

// add queues the audit record built by r, and releases r. It drops the record if the queue would exceed limit bytes.
func (l *Log) add(r *recordBuilder, limit int) {
	defer r.release()
	line := r.finish()
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.queue); n == 0 || len(l.queue[n-1].lines)+len(line) > batchBytes {
		size := max(batchBytes, len(line))
		if l.stats.PendingBytes+size > limit {
			l.lose(gap{1, r.time, r.time}, errSlow)
			return
		}
		l.stats.PendingBytes += size
		l.queue = append(l.queue, batch{lines: make([]byte, 0, size), first: r.time})
		wait.Notify(l.wake)
	}
	b := &l.queue[len(l.queue)-1]
	b.lines, b.last = append(b.lines, line...), r.time
	l.queued++
}

// lose counts lost audit records. The caller holds l.mu.
func (l *Log) lose(g gap, cause error) {
	l.gap.add(g)
	l.stats.Lost += g.count
	l.lastLoss, l.cause = time.Now(), cause
}

// write writes the queued audit records until the log is closed. It also runs once a second without records, to report
// lost records and to release a file that was rotated.
func (l *Log) write() {
	defer close(l.done)
	defer l.out.Close()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for closing := false; !closing; {
		select {
		case <-l.wake:
		case <-tick.C:
		}
		l.mu.Lock()
		if len(l.queue) == 0 {
			_, _ = l.writeUnlocked(nil) // an error shows again with the next record
		}
		closing = l.closing
		l.writeGap()
		for len(l.queue) > 0 {
			l.writeBatch()
			l.writeGap()
		}
		l.mu.Unlock()
		time.Sleep(pause)
	}
}

// writeBatch writes the first batch of queued audit records. The caller holds l.mu.
func (l *Log) writeBatch() {
	b := l.queue[0]
	l.queue[0], l.queue = batch{}, l.queue[1:]
	n, err := l.writeUnlocked(b.lines)
	all, written := uint64(bytes.Count(b.lines, newline)), uint64(bytes.Count(b.lines[:n], newline))
	l.stats.PendingBytes -= cap(b.lines)
	l.stats.Written += written
	l.queued -= all
	if err != nil {
		l.lose(gap{all - written, b.first, b.last}, err)
	}
}

// writeGap writes an audit record about the lost records, if there are any. The caller holds l.mu.
func (l *Log) writeGap() {
	g := l.gap
	if g.count == 0 {
		return
	}
	r := l.begin("RecordsLost", maxRecordBytes)
	defer r.release()
	r.number("count", int64(g.count))
	r.timestamp("from", g.first)
	r.timestamp("to", g.last)
	l.gap = gap{}
	if _, err := l.writeUnlocked(r.finish()); err != nil {
		l.gap.add(g)
		l.lastLoss, l.cause = time.Now(), err
	}
}

// writeUnlocked releases l.mu while it writes.
func (l *Log) writeUnlocked(lines []byte) (int, error) {
	l.writing = time.Now()
	l.mu.Unlock()
	n, err := l.out.Write(lines)
	l.mu.Lock()
	l.writing = time.Time{}
	return n, err
}

// problem returns the number of lost audit records, and the cause of any current loss or delay.
func (l *Log) problem() (lost uint64, cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case !l.writing.IsZero() && time.Since(l.writing) >= reportTime:
		cause = errors.New("a write does not finish")
	case time.Since(l.lastLoss) < reportTime:
		cause = l.cause
	}
	return l.stats.Lost, cause
}

func (l *Log) why() []event.Reason {
	lost, cause := l.problem()
	if cause == nil {
		return nil
	}
	if e, ok := errors.AsType[*fs.PathError](cause); ok {
		cause = e.Err // without the file's path, because anybody may read the reasons
	}
	return []event.Reason{diagnose.AuditFailing(cause.Error(), int(lost))}
}

// warn logs that audit records are lost or delayed, at most once a minute, and logs when that has ended. It has its own
// goroutine, because the writer may hang on the file, and a request must not wait for the logger.
func (l *Log) warn(ctx context.Context) {
	warnings, warned := rate.Sometimes{Interval: time.Minute}, false
	for wait.Sleep(ctx, time.Second) == nil {
		if lost, cause := l.problem(); cause != nil {
			warnings.Do(func() {
				l.cfg.Logger.Warn("can't write the audit log; requests are still served", "err", cause, "lost_records", lost)
				warned = true
			})
		} else if warned {
			l.cfg.Logger.Info("the audit log is written again", "lost_records", lost)
			warned = false
		}
	}
}

// close writes the pending audit records. If that takes longer than closeTimeout, it returns while the writer still
// runs, because a write to a file can't be interrupted.
func (l *Log) close() {
	l.add(l.begin("AuditStopped", maxRecordBytes), maxPending)
	l.mu.Lock()
	l.closing = true
	l.mu.Unlock()
	wait.Notify(l.wake)
	select {
	case <-l.done:
	case <-time.After(closeTimeout):
	}
	l.mu.Lock()
	lost := l.stats.Lost + l.queued
	l.queue = nil
	l.mu.Unlock()
	if lost > 0 {
		l.cfg.Logger.Warn("the audit log of this run is incomplete", "lost_records", lost)
	}
}
