package etcdapi

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/service/top"
)

type watchService struct {
	pb.UnsafeWatchServer
	*Server
}

const (
	// DefaultProgressInterval is the default interval of progress notifications, as
	// in etcd.
	DefaultProgressInterval = 10 * time.Minute
	// minProgressInterval is the shortest interval of progress notifications, as in
	// etcd.
	minProgressInterval = 100 * time.Millisecond

	// queuedResponses is the number of responses that etcd queues for one stream before its watches lag.
	queuedResponses = 128
	// burstTime is how long a stream may have unsent events before its watches count as lagging.
	burstTime = time.Second

	// allWatches is the watch ID of responses that are about the whole stream, or
	// about a watch that could not be created.
	allWatches = -1
)

// Watch implements etcd's Watch.Watch: a stream with any number of watches. One goroutine
// receives the requests, and the handler's goroutine does everything else, so that the
// responses are in order.
func (s *watchService) Watch(stream grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]) error {
	ws := &watchStream{
		Server: s.Server, stream: stream, source: s.cfg.Store.NewWatches(),
		watches: map[int64]*watch{}, compacted: map[int64]bool{}, requests: make(chan *pb.WatchRequest),
		host: s.hostOf(stream.Context()),
	}
	defer ws.source.Close()
	defer func() {
		for id := range ws.watches {
			ws.forget(id)
		}
		ws.releaseWatches(ws.counted)
	}()
	ws.permission = permission{server: s.Server, may: ws.mayContinue}
	sendUncompressed(stream.Context())
	go ws.receive(stream.Context())
	err := ws.serve(stream.Context())
	ws.sendResumePoints()
	if errors.Is(err, context.Canceled) {
		return rpctypes.ErrGRPCWatchCanceled
	}
	return err
}

// watchStream is one open stream. Only the goroutine of serve uses it, except for
// the fields requests and receiveErr.
type watchStream struct {
	*Server
	stream     grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]
	permission permission
	requests   chan *pb.WatchRequest // closed after receiveErr is set
	receiveErr error

	host    string // of the client
	counted int    // toward Config.MaxWatches; a watch in compacted still counts once

	scan     *call         // takes turns for a processor while the stream is far behind; nil before the first watch
	pollTime time.Duration // of the last poll, if it took long and left events; otherwise 0

	source    *kv.Watches
	watches   map[int64]*watch
	nextID    int64            // the next ID to try for a new watch
	compacted map[int64]bool   // watches that ended because of a compaction; as in etcd, the client has to cancel them to reuse the ID
	progress  bool             // a progress request has not been answered yet
	tick      <-chan time.Time // for progress notifications; nil while no watch wants them
	response  encodedResponse
	memory    batchMemory
	busySince time.Time // since when events have been waiting without interruption; zero if none are

	unsent     *kv.WatchBatch // was taken from source, but the caller may no longer get it
	incomplete bool           // a batch, or a revision of several batches, has been sent only in part
}

// watch is one watch of a stream.
type watch struct {
	id       mem.Buffer // the encoded field of the responses
	key, end []byte     // as in the request
	wanted   int64      // bytes that were last requested for its next revision, or 0
	reached  int64      // the revision of its last event, or the one before its start
	created  int64      // the store's revision when the watch was created
	held     *top.Holding
	extra    int // how many more times than once it counts toward Config.MaxWatches
	fragment bool
	notify   bool // send progress notifications
	idle     bool // no events were sent since the last tick
}

// receive reads requests from the stream and passes them to ws.serve. It ends with the
// stream's context, which gRPC cancels when ws.serve has returned.
func (ws *watchStream) receive(ctx context.Context) {
	for {
		r, err := ws.stream.Recv()
		if errors.Is(err, io.EOF) {
			return // as in etcd, the client still gets events after it has closed its side
		}
		if err != nil {
			ws.receiveErr = err
			close(ws.requests)
			return
		}
		select {
		case ws.requests <- r:
		case <-ctx.Done():
			return
		}
	}
}

// serve handles requests and sends events until the stream ends.
func (ws *watchStream) serve(ctx context.Context) error {
	ready := ws.source.Ready()
	recheck := *ws.recheck.Load()
	for {
		began := time.Now()
		more, err := ws.sendBatch(ctx)
		if err != nil {
			return err
		}
		next := ready
		if more {
			next = closed
		}
		if !more && len(ready) == 0 { // events that have arrived while the batch was sent are signaled on ready
			ws.busySince = time.Time{}
		} else if ws.busySince.IsZero() {
			ws.busySince = began
		}
		select {
		case r, ok := <-ws.requests:
			if !ok {
				return ws.receiveErr
			}
			err = ws.handle(ctx, r)
		case <-ws.tick:
			err = ws.notify()
		case held := <-ws.memory.granted:
			ws.resume(ctx, held)
		case <-recheck:
			recheck = *ws.recheck.Load() // sendBatch checks the permission
			if ws.Gate.Closing(ctx) {
				ws.sendResumePoints()
			}
		case <-next:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-ws.ending:
			return rpctypes.ErrGRPCStopped
		}
		if err != nil {
			return err
		}
	}
}

// closed is a closed channel.
var closed = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// handle handles one request. As in etcd, it ignores unknown ones.
func (ws *watchStream) handle(ctx context.Context, r *pb.WatchRequest) error {
	switch {
	case r.GetCreateRequest() != nil:
		return ws.create(ctx, r.GetCreateRequest())
	case r.GetCancelRequest() != nil:
		return ws.cancel(r.GetCancelRequest().WatchId)
	case r.GetProgressRequest() != nil:
		ws.progress = true // sendBatch answers when all pending events are sent
	}
	return nil
}

func (ws *watchStream) cancel(id int64) error {
	if !ws.source.Remove(id) && !ws.compacted[id] {
		return nil
	}
	ws.forget(id)
	ws.releaseWatches(1)
	delete(ws.compacted, id)
	return ws.stream.Send(&pb.WatchResponse{Header: ws.headerAt(0), WatchId: id, Canceled: true})
}

// forget removes a watch from ws.watches, and from its client's statistics.
func (ws *watchStream) forget(id int64) {
	if w := ws.watches[id]; w != nil {
		w.held.Release()
		ws.releaseWatches(w.extra)
		delete(ws.watches, id)
	}
}

// sendBatch sends the next events, if there are any, and reports whether more are ready.
// If a revision is split into fragments, it sends them back to back: a client that is
// joining fragments would lose any other response sent in between.
func (ws *watchStream) sendBatch(ctx context.Context) (more bool, err error) {
	for partial := true; partial; {
		var b *kv.WatchBatch
		var held *budget.Reservation
		if b, held, more, err = ws.poll(ctx); err != nil {
			return false, err
		}
		// The store publishes users together with keys. So a check after the poll keeps back every event that was
		// written after the caller lost its permission. Before the first watch, this member may not know the user yet.
		if len(ws.watches) > 0 {
			if err := ws.permission.check(ctx); err != nil {
				held.Release()
				ws.unsent = b
				return false, err
			}
		}
		if b != nil {
			ws.incomplete = true
			if err := ws.sendEvents(b, held); err != nil {
				return false, err
			}
			ws.incomplete = b.Partial
		}
		partial = b != nil && b.Partial
		if wait.IsClosed(ws.ending) {
			return false, rpctypes.ErrGRPCStopped
		}
	}
	if !more && ws.progress {
		err = ws.answerProgress()
	}
	return more, err
}

// sendEvents sends a batch of events to each of its watches, and takes ownership of the memory reservation, if any. A
// revision that spans several batches is always marked as fragmented, even if the client didn't ask for fragments.
// Otherwise the client would take the pieces for separate revisions.
func (ws *watchStream) sendEvents(b *kv.WatchBatch, held *budget.Reservation) error {
	ws.record(b)
	h := ws.headerAt(b.Revision)
	if b.Compacted != 0 {
		held.Release()
		return ws.endCompacted(b, h)
	}
	list := eventList{events: b.Events, fragment: b.Partial, combined: ws.combines(b)}
	list.header = headerValue{clusterID: h.ClusterId, memberID: h.MemberId, term: h.RaftTerm, revision: h.Revision}
	for _, id := range b.IDs {
		w := ws.watches[id]
		w.idle, w.reached = false, b.Events[len(b.Events)-1].GetKv().GetModRevision()
	}
	if held != nil && !isSmall(b.Events) {
		return ws.sendLarge(list, b.IDs, held)
	}
	held.Release()
	encoded, err := ws.encode(list)
	if err != nil {
		return err
	}
	b.Events = nil // they may keep much more memory alive while the client does not read
	return ws.sendEncoded(b.IDs, encoded.responses...)
}

// combines reports whether all revisions of b go into one response. Clients rely on one response for each revision, as
// etcd sends them to a watch that keeps up. etcd combines revisions from before a watch's creation, and those of a watch
// that has overflowed its stream's queue.
//
// One call of Apply can commit more revisions than that queue holds, whereas etcd applies them one by one. So a stream
// first gets time to send such a burst.
func (ws *watchStream) combines(b *kv.WatchBatch) bool {
	first := b.Events[0].GetKv().GetModRevision()
	if !slices.ContainsFunc(b.IDs, func(id int64) bool { return first > ws.watches[id].created }) {
		return true
	}
	if ws.busySince.IsZero() || time.Since(ws.busySince) < burstTime {
		return false
	}
	responses := 0
	for range byRevision(b.Events) {
		responses += len(b.IDs)
	}
	return responses > queuedResponses
}

// sendEncoded sends each response to each watch in ids. gRPC queues the messages, and writes many of them at once.
func (ws *watchStream) sendEncoded(ids []int64, responses ...mem.Buffer) error {
	for _, response := range responses {
		for _, id := range ids {
			ws.response = encodedResponse{response, ws.watches[id].id}
			if err := ws.stream.SendMsg(&ws.response); err != nil {
				return err
			}
		}
	}
	return nil
}

// endCompacted ends watches whose next events were compacted.
func (ws *watchStream) endCompacted(b *kv.WatchBatch, h *pb.ResponseHeader) error {
	h.Revision = 0 // as in etcd
	for _, id := range b.IDs {
		ws.countWatchError(ws.scan, ws.watches[id].key, ws.watches[id].end, rpctypes.ErrGRPCCompacted)
		ws.forget(id)
		ws.compacted[id] = true
		err := ws.stream.Send(&pb.WatchResponse{Header: h, WatchId: id, Canceled: true, CompactRevision: b.Compacted})
		if err != nil {
			return err
		}
	}
	return nil
}

// answerProgress responds to a progress request if all watches are up to date. Otherwise
// the request stays pending, unlike in etcd, which drops it. As in etcd, a stream without
// watches gets no response.
func (ws *watchStream) answerProgress() error {
	rev, ok := ws.source.ProgressAll()
	ws.progress = !ok && ws.source.Len() > 0
	if !ok {
		return nil
	}
	return ws.stream.Send(&pb.WatchResponse{Header: ws.headerAt(rev), WatchId: allWatches})
}

// sendResumePoints sends each watch a progress notification before the stream ends, unless the watch's last event says
// as much. A client resumes a watch after its last response, and for a quiet watch that revision is usually compacted.
func (ws *watchStream) sendResumePoints() {
	if ws.incomplete { // a client would take the notification for the last fragment of the revision
		return
	}
	auth := ws.cfg.Store.Auth()
	for id, w := range ws.watches {
		rev := ws.source.Delivered(id)
		if b := ws.unsent; b != nil && len(b.Events) > 0 && slices.Contains(b.IDs, id) {
			rev = b.Events[0].GetKv().GetModRevision() - 1
		}
		// A user who may no longer read the keys can't resume, and must not learn when they have changed.
		if rev <= w.reached || ws.permission.user != "" && auth.MayRead(ws.permission.caller(auth), w.key, w.end) != nil {
			continue
		}
		if ws.stream.Send(&pb.WatchResponse{Header: ws.headerAt(rev), WatchId: id}) != nil {
			return // the client has gone
		}
	}
}

// scheduleNotify starts the timer for the next progress notifications, unless it is running.
func (ws *watchStream) scheduleNotify() {
	if ws.tick == nil {
		// The interval is random, so that clients that reconnected together are not notified together.
		ws.tick = time.After(ws.cfg.ProgressInterval + rand.N(ws.cfg.ProgressInterval/10))
	}
}

// notify sends a progress notification to each watch that wants one and got no events
// since the last tick.
func (ws *watchStream) notify() error {
	ws.tick = nil
	for id, w := range ws.watches {
		if !w.notify {
			continue
		}
		ws.scheduleNotify()
		if w.idle {
			if rev, ok := ws.source.Progress(id); ok {
				if err := ws.stream.Send(&pb.WatchResponse{Header: ws.headerAt(rev), WatchId: id}); err != nil {
					return err
				}
			}
		}
		w.idle = true
	}
	return nil
}
