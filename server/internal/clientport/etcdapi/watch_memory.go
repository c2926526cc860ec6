package etcdapi

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// batchMemory tracks the memory reserved for the next batch of events on a watch stream. A batch grows beyond
// [budget.Small] only while the memory budget has room to spare. So when many streams lag, they get small batches
// instead of waiting, and a stream whose client doesn't read holds little memory.
type batchMemory struct {
	spareMemory // its account is nil before the first watch

	paused  []pausedWatches          // memory has been requested for the first
	granted chan *budget.Reservation // receives that memory; nil while no watch is paused
}

// pausedWatches are watches that wait for enough memory to send their next revision. Meanwhile, the stream serves its
// other watches and its requests.
type pausedWatches struct {
	ids   []int64
	bytes int64
}

// take returns the memory reservation of the current batch of watch events, or nil, and prepares for the next batch.
func (m *batchMemory) take() *budget.Reservation {
	held := m.held
	m.held, m.reserved = nil, 0
	return held
}

// grantTimeout is how long a stream has to claim the memory reserved for its paused watches. If the stream is still
// blocked sending other events after that, the memory is released.
const grantTimeout = time.Second

// request starts a goroutine that reserves memory for the watches that have waited longest for it, and sends the
// reservation on m.granted. If the stream doesn't receive it within grantTimeout, the goroutine releases the memory
// and sends nil instead. The goroutine ends with ctx.
func (m *batchMemory) request(ctx context.Context) {
	granted, account, bytes := make(chan *budget.Reservation), m.account, m.paused[0].bytes
	m.granted = granted
	go func() {
		held, err := account.Reserve(ctx, bytes)
		if err != nil {
			return // the stream ends too
		}
		select {
		case granted <- held:
			return
		case <-time.After(grantTimeout):
		case <-ctx.Done():
		}
		held.Release()
		select {
		case granted <- nil:
		case <-ctx.Done():
		}
	}()
}

// resume unpauses the watches that have waited longest for memory, and gives them the reservation. If the reservation
// is nil, they stay paused and the memory is requested again. The caller must call poll next.
func (ws *watchStream) resume(ctx context.Context, held *budget.Reservation) {
	m := &ws.memory
	if held != nil {
		m.held, m.reserved = held, m.paused[0].bytes
		ws.source.Resume(m.paused[0].ids)
		m.paused = m.paused[1:]
	}
	if m.granted = nil; len(m.paused) > 0 {
		m.request(ctx)
	}
}

// poll returns the next batch of watch events, if there is one, and its memory reservation, if it has one. Watches
// whose next revision does not fit are paused.
func (ws *watchStream) poll(ctx context.Context) (b *kv.WatchBatch, held *budget.Reservation, more bool, err error) {
	m := &ws.memory
	for {
		b, more, err = ws.pollInTurn()
		held = m.take()
		if err != nil || b == nil {
			held.Release()
			return nil, nil, more, ws.toGRPC(err)
		}
		w := ws.watches[b.IDs[0]]
		if held != nil || b.Needs > 0 {
			m.account.SetPrefix(string(prefixOf(w.key, w.end)))
		}
		if b.Needs == 0 {
			w.wanted = 0
			return b, held, more, nil
		}
		held.Release()
		w.wanted = max(int64(b.Needs+b.Needs/8), 4*w.wanted) // Needs counts only the events that were read
		if !b.Partial {
			if m.paused = append(m.paused, pausedWatches{b.IDs, w.wanted}); len(m.paused) == 1 {
				m.request(ctx)
			}
			return nil, nil, more, nil
		}
		// The stream is partway through sending a fragmented revision, and no other response may come between the
		// fragments. So block the whole stream, not just these watches, until memory is available.
		switch m.held, err = m.account.Reserve(ctx, w.wanted); {
		case errors.Is(err, budget.ErrClosed):
			return nil, nil, false, ws.toGRPC(err)
		case err != nil:
			return nil, nil, false, context.Cause(ctx)
		}
		m.reserved = w.wanted
	}
}

// isSmall reports whether a response with these events needs no memory reservation once it is encoded.
func isSmall(events []*mvccpb.Event) bool {
	const overhead = 24 // typical for the tags, lengths and numbers of a key
	n := 0
	for _, e := range events {
		n += overhead + len(e.GetKv().GetKey()) + len(e.GetKv().GetValue())
		if prev := e.GetPrevKv(); prev != nil {
			n += overhead + len(prev.Key) + len(prev.Value)
		}
	}
	return n <= budget.Small
}

// sendLarge sends a large batch of events to each watch in ids, and takes ownership of its memory reservation.
func (ws *watchStream) sendLarge(l eventList, ids []int64, held *budget.Reservation) error {
	for resp := range l.responses() {
		if len(resp.Events) == len(l.events) && ws.canShare(resp, ids) {
			return ws.sendShared(resp, ids, held)
		}
		held.StartSending()
		if err := ws.sendPart(resp, ids, held); err != nil {
			held.Release()
			return err
		}
	}
	held.Release()
	return nil
}

// sendPart sends one response of a large batch to each watch in ids. held is the reservation for the whole batch.
func (ws *watchStream) sendPart(resp *pb.WatchResponse, ids []int64, held *budget.Reservation) error {
	if isSmall(resp.Events) {
		b, err := proto.Marshal(resp)
		for i := 0; i < len(ids) && err == nil; i++ {
			err = ws.sendEncoded(ids[i:i+1], mem.SliceBuffer(b))
			held.Sent(len(b))
		}
		return err
	}
	if ws.canShare(resp, ids) {
		return ws.sendShared(resp, ids, held.Account().Charge(int64(proto.Size(resp))))
	}
	send := func(m *pb.WatchResponse) error {
		return ws.sendCharged(ws.stream, held.Account(), m, int64(proto.Size(m)+len(m.Events)*kv.WatchEventBytes))
	}
	for _, id := range ids {
		// Copy the header, because an in-process receiver may still read it when it is reused for the next response.
		own := &pb.WatchResponse{Header: proto.CloneOf(resp.Header), WatchId: id, Events: resp.Events, Fragment: resp.Fragment}
		var err error
		if ws.wantsFragments(id, resp) {
			err = sendFragments(own, ws.MaxMessageBytes(), send)
		} else {
			err = send(own)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// wantsFragments reports whether a watch has asked for fragments, and resp is too large for one message.
func (ws *watchStream) wantsFragments(id int64, resp *pb.WatchResponse) bool {
	w := ws.watches[id]
	return w.fragment && proto.Size(resp)+w.id.Len()+fragmentFieldBytes >= ws.MaxMessageBytes()
}

// canShare reports whether one encoding of a large response can be sent to all watches in ids.
func (ws *watchStream) canShare(resp *pb.WatchResponse, ids []int64) bool {
	return ws.cfg.Relay(ws.stream.Context()) == nil && !slices.ContainsFunc(ids, func(id int64) bool { return ws.wantsFragments(id, resp) })
}

// sendShared sends one encoding of a large response to several watches, and takes ownership of held.
func (ws *watchStream) sendShared(resp *pb.WatchResponse, ids []int64, held *budget.Reservation) error {
	l, err := encodeLarge(resp, held)
	if err != nil {
		return err
	}
	defer l.free()
	clear(resp.Events) // held now covers only the encoding
	for _, id := range ids {
		if err := ws.stream.SendMsg(append(l.buffers(ws.stream.Context()), ws.watches[id].id)); err != nil {
			return err
		}
	}
	return nil
}
