package drill

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server"
)

// This file checks that a watch of etcd's client ends only for a cause of its own. watchRecord.cause lists the causes.

// Causes for which a watch may end. A full drill counts them, but needn't reach them.
const (
	causeRevoked     = "a watch ends: its permission was revoked"
	causeNoLogin     = "a watch ends: the login for a new stream has failed, which etcd's client doesn't retry"
	causeLateStart   = "a watch ends: its first revision was compacted before it was created"
	causeCrash       = "a watch ends: its member has crashed, and its last response is compacted"
	causeLeftBehind  = "a watch ends: the revision that its last member had reached is compacted"
	causeSnapshot    = "a watch ends: its member has skipped compacted revisions with a snapshot"
	causeMissedEvent = "a watch ends: its next event was compacted"
)

// timeline records when a member has made progress.
type timeline struct {
	mu             sync.Mutex
	last, previous delivery // at different times
	snapshot       time.Time
}

// delivery is the highest revision that a member has sent to any watch at one instant.
type delivery struct {
	at       time.Time
	revision int64
}

func (t *timeline) delivered(revision int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now := time.Now(); now.After(t.last.at) {
		t.previous, t.last = t.last, delivery{at: now}
	}
	t.last.revision = max(t.last.revision, revision)
}

// reachedSince returns a revision that the member has delivered after a time, or 0. It leaves out the present instant,
// in which the order of events is unknown.
func (t *timeline) reachedSince(since time.Time) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range []delivery{t.last, t.previous} {
		if d.at.After(since) && d.at.Before(time.Now()) {
			return d.revision
		}
	}
	return 0
}

func (t *timeline) note(e event.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := e.(event.SnapshotInstalled); ok {
		t.snapshot = time.Now()
	}
}

func (t *timeline) gotSnapshotSince(since time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.snapshot.Before(since)
}

// watchLog wraps the watches of one client, and records what their streams carry. A client may have only one watch
// of each key at a time.
type watchLog struct {
	clientv3.Watcher
	run    *run
	closed context.Context // ends when the client is closed

	mu       sync.Mutex
	byKey    map[string]*watchRecord
	lastEnd  error // see interruption
	loginErr error // see loginFailed
}

// watchRecord has the facts about one watch.
type watchRecord struct {
	key      string
	revoked  bool         // the operator has begun to revoke the permission for the key
	told     int64        // the client knows that it has all events up to this revision
	stream   *watchStream // the last one on which the watch was created
	created  time.Time    // on that stream
	current  int64        // the member's revision then
	previous *watchStream // the one before, or nil
}

// watchStream is a gRPC stream of watches. The lock of the log guards it.
type watchStream struct {
	grpc.ClientStream
	log     *watchLog
	member  *member
	server  *server.Server // the one that ran on the member when the stream was opened
	opened  time.Time
	pending []string // keys of the watches whose creation has not been answered
	byID    map[int64]*watchRecord

	err     error // with which the stream has ended
	reached int64 // the member had at least this revision then
}

// Watch starts a watch, and fails the run if it ends without a cause before ctx does.
func (l *watchLog) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	w := &watchRecord{key: key, told: clientv3.OpGet(key, opts...).Rev() - 1}
	l.mu.Lock()
	l.byKey[key] = w
	l.mu.Unlock()
	in, out := l.Watcher.Watch(ctx, key, opts...), make(chan clientv3.WatchResponse)
	go func() {
		var last clientv3.WatchResponse
		for last = range in {
			select {
			case out <- last:
			case <-ctx.Done():
			}
			if last.Err() != nil {
				break
			}
		}
		canceled := ctx.Err() != nil || l.closed.Err() != nil
		close(out)
		if !canceled || last.CompactRevision != 0 {
			l.check(w, last)
		}
	}()
	return out
}

// check fails the run unless the last response of a watch has a cause.
func (l *watchLog) check(w *watchRecord, last clientv3.WatchResponse) {
	l.mu.Lock()
	ended, now, loginErr := *w, time.Now(), l.loginErr
	l.mu.Unlock()
	// A member that is stopping closes its connections before its process ends.
	sleep(l.closed, 10*time.Second)
	l.mu.Lock()
	cause, facts := ended.cause(l.run, last, now, loginErr), ended.String()
	l.mu.Unlock()
	if cause != "" {
		l.run.reach(cause)
		l.run.Logf("%s: %s at %s; %s", cause, w.key, now.Format(time.TimeOnly), facts)
	} else if !l.run.history.abandoned() {
		l.run.fail("at %s, the watch of %s has ended without a cause of its own: %v (compacted: %d); %s",
			now.Format(time.TimeOnly), w.key, last.Err(), last.CompactRevision, facts)
	}
}

// cause returns why the watch had to end with the response last at the given time, or "" if it had no cause to.
// loginErr is the error of the client's last login that no member could serve, or nil.
func (w *watchRecord) cause(r *run, last clientv3.WatchResponse, at time.Time, loginErr error) string {
	endedWith := func(err error) bool { return strings.Contains(fmt.Sprint(last.Err()), err.Error()) }
	compactedAtCreation := at.Sub(w.created) < time.Second && last.CompactRevision <= w.current
	switch {
	case w.revoked && endedWith(rpctypes.ErrPermissionDenied):
		return causeRevoked
	case loginErr != nil && endedWith(loginErr) && (w.stream == nil || w.stream.err != nil):
		return causeNoLogin
	case w.told+1 >= last.CompactRevision: // any other error, or the watch needs no compacted revision
		return ""
	case w.stream.member.timeline.gotSnapshotSince(w.created):
		return causeSnapshot
	case r.history.changedBetween(w.key, w.told, last.CompactRevision):
		return causeMissedEvent
	case !compactedAtCreation:
		return ""
	case w.previous == nil:
		return causeLateStart
	case w.told >= w.previous.reached: // a member that ends a stream must say how far it has got
		return causeLeftBehind
	case w.previous.crashed():
		return causeCrash
	}
	return ""
}

func (w *watchRecord) String() string {
	return fmt.Sprintf("it was told of revision %d; its stream: %v; the one before: %v", w.told, w.stream, w.previous)
}

// crashed reports whether the stream's server has ended, and has not ended the stream first.
func (s *watchStream) crashed() bool {
	text := status.Convert(s.err).Message()
	byServer := strings.HasPrefix(text, "muster: ") || strings.HasPrefix(text, "etcdserver: ")
	now := s.member.Server()
	return !byServer && (now == nil || now != s.server)
}

func (s *watchStream) String() string {
	if s == nil {
		return "none"
	}
	text := fmt.Sprintf("opened at %s on %s", s.opened.Format(time.TimeOnly), s.member.Name)
	if s.err != nil {
		text += fmt.Sprintf(", ended after revision %d with %v", s.reached, s.err)
	}
	return text
}

// revoke notes that the watch of a key is about to lose its permission.
func (l *watchLog) revoke(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byKey[key].revoked = true
}

// loginFailed records the error of a login that no member could serve.
func (l *watchLog) loginFailed(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loginErr = rpctypes.Error(err)
}

// interruption returns the error of the last stream that has ended although it had watches, or nil.
func (l *watchLog) interruption() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastEnd
}

// open is a gRPC interceptor that records the streams of watches.
func (l *watchLog) open(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := open(ctx, desc, conn, method, opts...)
	if err != nil || method != pb.Watch_Watch_FullMethodName {
		return s, err
	}
	return &watchStream{ClientStream: s, log: l, opened: time.Now(), byID: map[int64]*watchRecord{}}, nil
}

func (s *watchStream) SendMsg(m any) error {
	if create := m.(*pb.WatchRequest).GetCreateRequest(); create != nil {
		s.log.mu.Lock()
		s.pending = append(s.pending, string(create.Key))
		s.log.mu.Unlock()
	}
	return s.ClientStream.SendMsg(m)
}

func (s *watchStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	if err == nil {
		s.received(m.(*pb.WatchResponse))
	} else if len(s.byID) > 0 {
		s.err, s.reached = err, s.member.timeline.reachedSince(s.opened)
		s.log.lastEnd = err
	}
	return err
}

func (s *watchStream) received(resp *pb.WatchResponse) {
	if s.member == nil {
		p, _ := peer.FromContext(s.Context())
		host, _, _ := net.SplitHostPort(p.Addr.String())
		s.member = s.log.run.named(host)
		s.server = s.member.Server()
	}
	switch w := s.byID[resp.WatchId]; {
	case resp.Created:
		w, s.pending = s.log.byKey[s.pending[0]], s.pending[1:]
		if w.stream != nil {
			s.log.run.reach(watchResumed)
		}
		w.previous, w.stream, w.created, w.current = w.stream, s, time.Now(), resp.Header.Revision
		if !resp.Canceled {
			s.byID[resp.WatchId] = w
		}
	case resp.Canceled:
		delete(s.byID, resp.WatchId)
	case w != nil && len(resp.Events) > 0:
		w.told = resp.Events[len(resp.Events)-1].Kv.ModRevision
	case w != nil:
		w.told = resp.Header.Revision
	}
}
