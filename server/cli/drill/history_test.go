package drill

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testkit/history"
)

// clientHistory is the history of the store as the clients have seen it.
//
// Watches give the order of all writes, and each value names the request that has written it. A clientHistory
// applies these requests to a model of etcd, in that order. Each event and each response must be what the
// model has at its revision, and no response may have a lower revision than one that had arrived before its
// request was sent. Together this means that the history is linearizable, and it needs no search.
type clientHistory struct {
	violation func(format string, args ...any)
	ignoring  atomic.Bool  // abandon was called
	rebased   atomic.Int64 // the revision to which the last promotion has jumped; it has no events

	mu      sync.Mutex
	writes  map[string]*write       // by label
	states  map[int64]*history.Etcd // by revision; a promotion leaves a gap
	top     int64                   // the highest revision in states
	newest  int64                   // the highest revision in any response or event
	pending []response              // responses whose revisions are not in states yet
	deleted map[string]time.Time

	minCopies    int   // see requireCopies
	tooFewCopies error // see checkCopies
}

// write is a request that puts one value, and may do more.
type write struct {
	label   string        // the start of the value, which is unique
	padding []byte        // the rest of the value
	request proto.Message // with only the label as its value
	answer  string        // of the model, once the write has been applied
	refusal error         // the server has said that the write did not happen
	disks   []string      // the hosts that have synced it to their logs

	minCopies    int  // the number of disks that it needs before a client may see it
	compressible bool // the label may not be visible in a log, so disks may be incomplete
}

// response is the response to a request, with only labels as its values.
type response struct {
	from     string
	request  proto.Message
	write    *write // nil for a read
	answer   string
	revision int64
}

const (
	labelPrefix = "<write "
	labelLen    = len(labelPrefix + "0000000>")
)

// noise is the source of values that can't be compressed.
var noise = sync.OnceValue(func() []byte {
	b := make([]byte, 8<<20)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
})

func newClientHistory(violation func(string, ...any)) *clientHistory {
	return &clientHistory{
		violation: violation, writes: map[string]*write{}, deleted: map[string]time.Time{},
		states: map[int64]*history.Etcd{1: history.NewEtcd()}, top: 1, newest: 1,
	}
}

// abandon makes the record ignore all further responses. It reports whether this is the first call.
func (r *clientHistory) abandon() bool { return !r.ignoring.Swap(true) }

func (r *clientHistory) abandoned() bool { return r.ignoring.Load() }

// check calls f with the lock held, and reports its error as a violation.
func (r *clientHistory) check(f func() error) {
	if r.abandoned() {
		return
	}
	r.mu.Lock()
	err := f()
	if err == nil {
		err = r.tooFewCopies
	}
	r.mu.Unlock()
	if err != nil {
		r.violation("%v", err)
	}
}

// revisions returns the last revision of which the record has the state, and the highest that it has heard of.
func (r *clientHistory) revisions() (last, newest int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.last(), r.newest
}

func (r *clientHistory) last() int64 { return r.top }

// push adds the newest state.
func (r *clientHistory) push(state *history.Etcd) { r.states[state.Rev], r.top = state, state.Rev }

// newWrite records a write that is about to be sent. It returns the request that build makes of the whole value.
func (r *clientHistory) newWrite(size int, build func(value []byte) proto.Message) (*write, proto.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := &write{label: fmt.Sprintf("%s%07d>", labelPrefix, len(r.writes)), minCopies: r.minCopies}
	w.padding = noise()[rand.N(len(noise())-size):][:size]
	if size >= 1<<10 && len(r.writes)%8 == 0 {
		w.padding = slices.Concat(w.padding[size/3:], make([]byte, size/3))
		w.compressible, w.minCopies = true, 0
	}
	w.request = build([]byte(w.label))
	r.writes[w.label] = w
	return w, build(append([]byte(w.label), w.padding...))
}

// stored notes the writes in bytes that a host has synced to its log.
func (r *clientHistory) stored(host string, b []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := bytes.Index(b, []byte(labelPrefix)); i >= 0 && i+labelLen <= len(b); i = bytes.Index(b, []byte(labelPrefix)) {
		if w := r.writes[string(b[i:i+labelLen])]; w != nil && !slices.Contains(w.disks, host) {
			w.disks = append(w.disks, host)
		}
		b = b[i+labelLen:]
	}
}

// disks returns the hosts that have ever synced a write.
func (r *clientHistory) disks(w *write) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(w.disks)
}

// refused records the error with which a server has said that a write did not happen.
func (r *clientHistory) refused(w *write, err error) {
	r.check(func() error {
		w.refusal = err
		return w.checkRefusal()
	})
}

func (w *write) checkRefusal() error {
	if w.refusal != nil && w.answer != "" {
		return fmt.Errorf("%s was applied, although its caller got: %w", w.label, w.refusal)
	}
	return nil
}

// shorten replaces each value by its label, if it is the value that was sent.
func (r *clientHistory) shorten(kvs ...*mvccpb.KeyValue) {
	for _, kv := range kvs {
		if len(kv.GetValue()) < labelLen {
			continue
		}
		if w := r.writes[string(kv.Value[:labelLen])]; w != nil && bytes.Equal(kv.Value[labelLen:], w.padding) {
			kv.Value = kv.Value[:labelLen]
			r.checkCopies(w)
		} else {
			kv.Value = fmt.Appendf(nil, "%d wrong bytes that begin with %q", len(kv.Value), kv.Value[:labelLen])
		}
	}
}

// answer returns a response in the form of the model. It changes the response.
func (r *clientHistory) answer(resp proto.Message) string {
	switch resp := resp.(type) {
	case *pb.RangeResponse:
		r.shorten(resp.Kvs...)
	case *pb.PutResponse:
		r.shorten(resp.PrevKv)
	case *pb.TxnResponse:
		for _, op := range resp.Responses {
			r.shorten(op.GetResponseRange().GetKvs()...)
		}
	}
	return history.Answer(resp, nil)
}

// responded records a response. w is nil for a read. atLeast is the lowest revision that it may have.
func (r *clientHistory) responded(from string, req proto.Message, w *write, resp proto.Message, atLeast int64) {
	r.check(func() error {
		revision := resp.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetRevision()
		if revision < atLeast {
			return fmt.Errorf("%s has responded to %v at revision %d, after a client had seen revision %d", from, req, revision, atLeast)
		}
		r.newest = max(r.newest, revision)
		r.pending = append(r.pending, response{from, req, w, r.answer(resp), revision})
		return r.checkPending()
	})
}

// checkPending compares the responses whose revisions the record has reached with the model.
func (r *clientHistory) checkPending() (err error) {
	r.pending = slices.DeleteFunc(r.pending, func(p response) bool {
		if r.states[p.revision] == nil {
			return false
		}
		state, want := r.states[p.revision], ""
		if p.write != nil && p.write.answer != "" {
			want = p.write.answer
		} else if after, answer := state.Do(p.request); after == state { // a read, or a comparison that has failed
			want = answer
		} else {
			want = fmt.Sprintf("no response, because revision %d is %v", p.revision, state.Events())
		}
		if p.answer != want && err == nil {
			err = fmt.Errorf("%s has responded to %v with\n%.1000s\nwant\n%.1000s", p.from, p.request, p.answer, want)
		}
		return true
	})
	return err
}

// changed records all events of one revision. The record must have the revision before it.
func (r *clientHistory) changed(from string, events []*mvccpb.Event) {
	r.check(func() error {
		var got []history.KeyValue
		for _, e := range events {
			r.shorten(e.Kv)
			got = append(got, history.VersionOf(e.Kv))
		}
		revision := got[0].Mod
		if revision > r.last() {
			if err := r.extend(got); err != nil {
				return fmt.Errorf("%s has sent the events %v: %w", from, got, err)
			}
		}
		var want []history.KeyValue
		if r.states[revision] != nil {
			for _, e := range r.states[revision].Events() {
				want = append(want, e.KV)
			}
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("%s has sent the events %v for revision %d, want %v", from, got, revision, want)
		}
		r.newest = max(r.newest, revision)
		return r.checkPending()
	})
}

// extend applies the request that has caused the events of the next revision to the model.
func (r *clientHistory) extend(events []history.KeyValue) error {
	state := r.states[r.last()]
	i := slices.IndexFunc(events, func(kv history.KeyValue) bool { return kv.Version > 0 })
	if key := events[0].Key; i < 0 && strings.HasPrefix(key, leasePrefix) {
		state, _ = state.Do(&pb.DeleteRangeRequest{Key: []byte(key)})
		r.deleted[key] = time.Now()
		r.push(state)
		return nil
	}
	if kv := events[0]; strings.HasPrefix(kv.Key, lockPrefix) {
		state, _ = state.Do(&pb.LeaseGrantRequest{ID: kv.Lease})
		state, _ = state.Do(&pb.PutRequest{Key: []byte(kv.Key), Lease: kv.Lease})
		r.push(state)
		return nil
	}
	if i < 0 || r.writes[events[i].Value] == nil {
		return fmt.Errorf("no client has sent such a request")
	}
	w := r.writes[events[i].Value]
	if w.answer != "" {
		return fmt.Errorf("%s was applied before: %s", w.label, w.answer)
	}
	if lease := events[i].Lease; lease != 0 {
		state, _ = state.Do(&pb.LeaseGrantRequest{ID: lease})
	}
	state, w.answer = state.Do(w.request)
	r.push(state)
	return w.checkRefusal()
}

// deletedAt returns the time at which a watch first showed that the key of a lease was deleted.
func (r *clientHistory) deletedAt(key string) (time.Time, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t, ok := r.deleted[key]
	return t, ok
}

// changedBetween reports whether a key with a prefix has changed above one revision and below another.
func (r *clientHistory) changedBetween(prefix string, above, below int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	hasPrefix := func(e history.Event) bool { return strings.HasPrefix(e.KV.Key, prefix) }
	for revision, state := range r.states {
		if above < revision && revision < below && slices.ContainsFunc(state.Events(), hasPrefix) {
			return true
		}
	}
	return false
}

// compare returns an error unless kvs are all keys that the store had at a revision.
func (r *clientHistory) compare(revision int64, kvs []*mvccpb.KeyValue) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.states[revision] == nil {
		return fmt.Errorf("there is no revision %d; the last one is %d", revision, r.last())
	}
	got := r.answer(&pb.RangeResponse{Header: &pb.ResponseHeader{Revision: revision}, Kvs: kvs, Count: int64(len(kvs))})
	if _, want := r.states[revision].Do(allKeys(0)); got != want {
		return fmt.Errorf("got\n%.2000s\nwant\n%.2000s", got, want)
	}
	return nil
}

// allKeys returns a request for all keys at a revision, or for the current ones if it is 0.
func allKeys(revision int64) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision}
}
