package telemetry

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/statemachine"
)

// Log entries and Raft messages carry no trace context. Instead, the member that served a traced write tells the others
// afterwards which log index belongs to which span. Each member then creates its own spans from the timestamps that it
// has recorded for that entry.

const (
	linkInterval = 200 * time.Millisecond // between requests to the other members
	linkTimeout  = time.Second            // for one such request
	applyTimeout = 30 * time.Second       // how long a member waits until it has applied a traced write
	maxQueued    = 4096                   // writes in a writeQueue
)

// link connects a log entry to the span of a proposal in that entry.
type link struct {
	Trace trace.TraceID
	Span  trace.SpanID
	Index uint64
}

// write is a traced write request that has been committed.
type write struct {
	link
	local bool      // this member proposed the write
	since time.Time // when this member proposed the write, or was told about it
}

// writeQueue holds up to maxQueued writes, and drops further ones.
type writeQueue struct {
	mu     sync.Mutex
	writes []write
}

func (q *writeQueue) add(w write) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.writes) < maxQueued {
		q.writes = append(q.writes, w)
	}
}

func (q *writeQueue) takeAll() []write {
	q.mu.Lock()
	defer q.mu.Unlock()
	writes := q.writes
	q.writes = nil
	return writes
}

// Propose calls the node's Propose. For a traced request, it creates a span for the call.
// [Tracer.run] adds the children of that span later.
func (t *Tracer) Propose(ctx context.Context, node service.Node, command []byte) (statemachine.Result, error) {
	if t == nil || !sampled(ctx) {
		return node.Propose(ctx, command)
	}
	return t.proposeInSpan(ctx, node, command) // a separate function, to keep the stacks of untraced calls small
}

func (t *Tracer) proposeInSpan(ctx context.Context, node service.Node, command []byte) (statemachine.Result, error) {
	var req timeline.Request
	_, span := t.tracer.Start(ctx, "propose", trace.WithAttributes(attribute.Int("muster.bytes", len(command))))
	start := time.Now()
	result, err := node.Propose(timeline.WithRequest(ctx, &req), command)
	span.SetAttributes(t.route()...)
	if index := req.Index.Load(); index != 0 {
		span.SetAttributes(logIndex(index))
		id := span.SpanContext()
		w := write{link: link{id.TraceID(), id.SpanID(), index}, local: true, since: start}
		t.pending.add(w)
		t.unsent.add(w)
	}
	end(span, err)
	return result, err
}

// Service returns the background service that adds all members' spans to the trace of a write. t may be nil.
func (t *Tracer) Service() service.Service {
	if t == nil {
		return service.Service{}
	}
	return service.Service{Run: t.run, Close: t.Close, Requests: map[byte]muster.RequestHandler{service.TraceRequest: t.receive}}
}

// run creates this member's spans for traced writes, and tells the other members about
// the writes that this member served. It returns when ctx ends.
func (t *Tracer) run(ctx context.Context) {
	var requests sync.WaitGroup
	defer requests.Wait()
	for wait.Sleep(ctx, linkInterval) == nil {
		t.sendLinks(ctx, &requests)
		t.finishWrites()
	}
}

// sendLinks sends the trace contexts of new traced writes to each other member, in goroutines of group.
func (t *Tracer) sendLinks(ctx context.Context, group *sync.WaitGroup) {
	writes := t.unsent.takeAll()
	if len(writes) == 0 {
		return
	}
	req := []byte{service.TraceRequest}
	for _, w := range writes {
		req, _ = binary.Append(req, binary.BigEndian, w.link) // fails only for types without a fixed size
	}
	st := t.node.Status()
	for _, m := range st.Members {
		if m.ID == st.Self.ID || !m.Connected || !m.NodeRole.StoresData() {
			continue
		}
		group.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, linkTimeout)
			defer cancel()
			// Ignore errors, such as a refusal from a member without tracing. At worst, that member's spans are
			// missing.
			_, _ = t.node.Ask(ctx, m.ID, req)
		})
	}
}

// receive handles a request of another member: a sequence of [link] values in big-endian byte order.
func (t *Tracer) receive(_ context.Context, _ cluster.NodeID, body []byte) ([]byte, error) {
	for len(body) > 0 {
		w := write{since: time.Now()}
		n, err := binary.Decode(body, binary.BigEndian, &w.link)
		if err != nil {
			return nil, fmt.Errorf("decode traced writes: %w", err)
		}
		t.pending.add(w)
		body = body[n:]
	}
	return nil, nil
}

// finishWrites creates the spans for pending writes that have been applied on this member or have exceeded
// applyTimeout.
func (t *Tracer) finishWrites() {
	writes := t.pending.takeAll()
	if len(writes) == 0 {
		return
	}
	st := t.node.Status()
	for _, w := range writes {
		if w.Index > st.Applied && time.Since(w.since) < applyTimeout {
			t.pending.add(w)
		} else {
			t.createSpans(w, st.Self.Name)
		}
	}
}

// createSpans creates a tracing span for each recorded stage of the write w. member is this member's name.
func (t *Tracer) createSpans(w write, member string) {
	parent := trace.ContextWithSpanContext(context.Background(), trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: w.Trace, SpanID: w.Span, TraceFlags: trace.FlagsSampled, Remote: !w.local,
	}))
	attrs := trace.WithAttributes(text("muster.member", member), logIndex(w.Index))
	create := func(name string, from, to time.Time) {
		_, span := t.tracer.Start(parent, name, trace.WithTimestamp(from), attrs)
		span.End(trace.WithTimestamp(to))
	}
	if step, ok := t.timeline.Writes.Find(w.Index); ok {
		create("write_log", step.Start, step.End)
	}
	apply, applied := t.timeline.Applies.Find(w.Index)
	if applied {
		create("apply", apply.Start, apply.End)
	}
	if commit, ok := t.timeline.Commits.Find(w.Index); ok && w.local {
		create("replicate", w.since, commit.End)
		if applied {
			create("wait_for_apply", commit.End, apply.Start)
		}
	}
}
