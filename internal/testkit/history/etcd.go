package history

import (
	"bytes"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"
)

// Etcd is a simple model of an etcd store at one revision. It shares no code
// with the real store. It is immutable: [Etcd.Do] returns a new one. The model
// covers ranges (with limit, count and revision), puts, deletes, transactions,
// compactions, and the leases of keys. It does not cover sorting and filters.
type Etcd struct {
	Rev       int64 // revision of the last write; 1 if there was none
	Compacted int64 // reads below this revision are refused; 0 if there was no compaction

	keys   map[string]KeyValue
	leases map[int64]int64 // granted TTL in seconds, by lease ID
	events []Event         // changes made by revision Rev, in order
	before *Etcd           // the store at the previous revision; nil for the first
	sum    uint64          // hash of all events so far
}

// KeyValue is one version of a key.
type KeyValue struct {
	Key, Value           string
	Create, Mod, Version int64
	Lease                int64
}

// Event is one change of a key. For a deletion, KV.Version is 0.
type Event struct {
	KV   KeyValue
	Prev *KeyValue // the previous version; nil if the key did not exist
}

// NewEtcd returns an empty store.
func NewEtcd() *Etcd {
	return &Etcd{Rev: 1, keys: map[string]KeyValue{}, leases: map[int64]int64{}}
}

// EtcdWith returns a store that has the given keys at a revision, and whose earlier history is compacted.
func EtcdWith(rev int64, keys []KeyValue) *Etcd {
	s := NewEtcd()
	s.Rev, s.Compacted = rev, rev
	for _, kv := range keys {
		s.keys[kv.Key] = kv
	}
	return s
}

// Get returns the current version of a key.
func (s *Etcd) Get(key string) (KeyValue, bool) {
	kv, ok := s.keys[key]
	return kv, ok
}

// Leases returns the IDs of all leases in ascending order.
func (s *Etcd) Leases() []int64 { return slices.Sorted(maps.Keys(s.leases)) }

// TTL returns the granted TTL of a lease in seconds, or 0 if there is no such
// lease.
func (s *Etcd) TTL(lease int64) int64 { return s.leases[lease] }

// Events returns the changes made by revision Rev.
func (s *Etcd) Events() []Event { return s.events }

// At returns the store as of revision rev, or nil if rev is in the future.
func (s *Etcd) At(rev int64) *Etcd {
	for s != nil && s.Rev > rev {
		s = s.before
	}
	if s == nil || s.Rev < rev {
		return nil
	}
	return s
}

// same reports whether no request could tell the two stores apart.
func (s *Etcd) same(o *Etcd) bool {
	return s.Rev == o.Rev && s.Compacted == o.Compacted && s.sum == o.sum && maps.Equal(s.leases, o.leases)
}

// Do applies a request of etcd's KV or Lease service. It returns the resulting
// store and the response as text, in the form that [Answer] returns.
func (s *Etcd) Do(r proto.Message) (*Etcd, string) {
	switch r := r.(type) {
	case *pb.RangeRequest, *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest:
		return s.apply(func(w *writing) (string, error) { return w.do(r, path{}) })
	case *pb.CompactionRequest:
		switch {
		case r.GetRevision() <= s.Compacted:
			return s, formatError(rpctypes.ErrGRPCCompacted)
		case r.GetRevision() > s.Rev:
			return s, formatError(rpctypes.ErrGRPCFutureRev)
		}
		next := *s
		next.Compacted = r.GetRevision()
		return &next, s.respond("compacted")
	case *pb.LeaseGrantRequest:
		if s.leases[r.GetID()] != 0 {
			return s, formatError(rpctypes.ErrGRPCLeaseExist)
		}
		next := *s
		next.leases = maps.Clone(s.leases)
		next.leases[r.GetID()] = max(r.GetTTL(), 1)
		return &next, s.respond(fmt.Sprintf("lease %x for %d", r.GetID(), next.leases[r.GetID()]))
	case *pb.LeaseRevokeRequest:
		return s.revoke(r.GetID())
	}
	return s, fmt.Sprintf("no model of %T", r)
}

func (s *Etcd) respond(text string) string { return fmt.Sprintf("@%d %s", s.Rev, text) }

func (s *Etcd) revoke(id int64) (*Etcd, string) {
	if s.leases[id] == 0 {
		return s, formatError(rpctypes.ErrGRPCLeaseNotFound)
	}
	next, text := s.apply(func(w *writing) (string, error) {
		for _, key := range slices.Sorted(maps.Keys(w.keys)) {
			if w.keys[key].Lease == id {
				w.set(KeyValue{Key: key})
			}
		}
		return "revoked", nil
	})
	if next == s {
		one := *s
		next = &one
	}
	next.leases = maps.Clone(next.leases)
	delete(next.leases, id)
	return next, text
}

// writing collects the changes that one request makes to the model store.
type writing struct {
	s      *Etcd
	keys   map[string]KeyValue // copied from the store before the first change
	events []Event
}

// apply runs a request, and returns the new store and the response. If the request fails or changes no key, the store
// is s itself.
func (s *Etcd) apply(do func(*writing) (string, error)) (*Etcd, string) {
	w := &writing{s: s, keys: s.keys}
	text, err := do(w)
	if err != nil {
		return s, formatError(err)
	}
	if len(w.events) == 0 {
		return s, s.respond(text)
	}
	h := fnv.New64a()
	fmt.Fprint(h, s.sum, s.Rev)
	for _, e := range w.events {
		fmt.Fprint(h, e.KV)
	}
	next := *s
	next.Rev, next.keys, next.events, next.before, next.sum = s.Rev+1, w.keys, w.events, s, h.Sum64()
	return &next, next.respond(text)
}

// do applies one request and returns the response as text. p says which branch each
// transaction takes.
func (w *writing) do(r proto.Message, p path) (string, error) {
	switch r := r.(type) {
	case *pb.RangeRequest:
		return w.read(r)
	case *pb.PutRequest:
		return w.put(r)
	case *pb.DeleteRangeRequest:
		return w.remove(r), nil
	case *pb.TxnRequest:
		return w.txn(r, p)
	}
	return "nothing", nil
}

// set stores a new version of a key. If kv.Version is 0, it deletes the key.
func (w *writing) set(kv KeyValue) {
	if len(w.events) == 0 {
		w.keys = maps.Clone(w.keys)
	}
	e := Event{KV: kv}
	if old, ok := w.keys[kv.Key]; ok {
		e.Prev = &old
	}
	if e.KV.Mod = w.s.Rev + 1; kv.Version == 0 {
		delete(w.keys, kv.Key)
	} else {
		w.keys[kv.Key] = e.KV
	}
	w.events = append(w.events, e)
}

func (w *writing) put(r *pb.PutRequest) (string, error) {
	if r.GetLease() != 0 && w.s.leases[r.GetLease()] == 0 {
		return "", rpctypes.ErrGRPCLeaseNotFound
	}
	old, exists := w.keys[string(r.GetKey())]
	kv := KeyValue{Key: string(r.GetKey()), Value: string(r.GetValue()), Create: w.s.Rev + 1, Version: 1, Lease: r.GetLease()}
	if exists {
		kv.Create, kv.Version = old.Create, old.Version+1
	}
	w.set(kv)
	if r.GetPrevKv() && exists {
		return "put before " + old.String(), nil
	}
	return "put", nil
}

func (w *writing) remove(r *pb.DeleteRangeRequest) string {
	var gone []KeyValue
	for _, kv := range within(w.keys, r.GetKey(), r.GetRangeEnd()) {
		w.set(KeyValue{Key: kv.Key})
		gone = append(gone, kv)
	}
	text := fmt.Sprintf("deleted %d", len(gone))
	if r.GetPrevKv() {
		text += list(gone)
	}
	return text
}

// within returns the keys in the range of a request, sorted.
func within(keys map[string]KeyValue, key, end []byte) []KeyValue {
	if len(end) == 0 {
		if kv, ok := keys[string(key)]; ok {
			return []KeyValue{kv}
		}
		return nil
	}
	var in []KeyValue
	for _, k := range slices.Sorted(maps.Keys(keys)) {
		if k >= string(key) && (bytes.Equal(end, []byte{0}) || k < string(end)) {
			in = append(in, keys[k])
		}
	}
	return in
}

func (w *writing) read(r *pb.RangeRequest) (string, error) {
	keys := w.keys
	switch rev := r.GetRevision(); {
	case rev > w.s.Rev:
		return "", rpctypes.ErrGRPCFutureRev
	case rev > 0 && rev < w.s.Compacted:
		return "", rpctypes.ErrGRPCCompacted
	case rev > 0:
		keys = w.s.At(rev).keys
	}
	kvs := within(keys, r.GetKey(), r.GetRangeEnd())
	count, more := len(kvs), false
	if n := int(r.GetLimit()); n > 0 && n < count {
		kvs, more = kvs[:n], true
	}
	if r.GetCountOnly() {
		kvs, more = nil, false
	}
	return fmt.Sprintf("read %d more %v%s", count, more, list(kvs)), nil
}

// Read returns the response to a range request at revision rev, even if that
// revision was compacted.
func (s *Etcd) Read(r *pb.RangeRequest, rev int64) string {
	then := s.At(rev)
	if then == nil {
		return fmt.Sprintf("no answer: there was never a revision %d", rev)
	}
	whole := *then
	whole.Compacted = 0
	_, answer := whole.Do(r)
	return answer
}
