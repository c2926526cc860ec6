package kv

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// lease executes a lease request on the model. The keys attached to a lease are not
// stored separately, but found by the Lease field of the keys.
func (t *modelTxn) lease(req proto.Message) (proto.Message, error) {
	header := &pb.ResponseHeader{Revision: t.m.rev}
	switch r := req.(type) {
	case *pb.LeaseGrantRequest:
		if r.ID == 0 {
			return nil, ErrLeaseNotFound
		}
		if r.TTL > etcdsnap.MaxLeaseTTL {
			return nil, ErrLeaseTTLTooLarge
		}
		if _, exists := t.m.leases[r.ID]; exists {
			return nil, ErrLeaseExists
		}
		t.m.leases[r.ID] = Lease{ID: r.ID, TTL: max(r.TTL, 1)}
		return &pb.LeaseGrantResponse{Header: header, ID: r.ID, TTL: max(r.TTL, 1)}, nil
	case *pb.LeaseRevokeRequest:
		if _, exists := t.m.leases[r.ID]; !exists {
			return nil, ErrLeaseNotFound
		}
		for _, key := range t.m.attachedKeys(r.ID) {
			t.delete(&pb.DeleteRangeRequest{Key: key})
		}
		delete(t.m.leases, r.ID)
		header.Revision = t.now()
		return &pb.LeaseRevokeResponse{Header: header}, nil
	case *pb.LeaseCheckpointRequest:
		for _, c := range r.Checkpoints {
			if l, ok := t.m.leases[c.ID]; ok {
				l.Remaining = c.Remaining_TTL
				t.m.leases[c.ID] = l
			}
		}
		return &pb.LeaseCheckpointResponse{Header: header}, nil
	}
	panic("no request for leases")
}

func (m *model) attachedKeys(id int64) (keys [][]byte) {
	for _, kv := range m.live([]byte{0}, []byte{0}, m.rev) {
		if kv.Lease == id {
			keys = append(keys, kv.Key)
		}
	}
	return keys
}

// leaseIDs are the IDs that random requests use. There are few, so that requests
// often use the same lease.
var leaseIDs = []int64{7, 8, -1, 1 << 62}

// lease returns a random lease request.
func (r requests) lease() proto.Message {
	id := func() int64 { return pick(r.Rand, leaseIDs...) }
	switch r.IntN(8) {
	case 0, 1, 2, 3:
		return &pb.LeaseGrantRequest{
			ID: pick(r.Rand, id(), id(), id(), 0), TTL: pick(r.Rand, 5, 1000, 0, int64(etcdsnap.MaxLeaseTTL), etcdsnap.MaxLeaseTTL+1),
		}
	case 4, 5:
		return &pb.LeaseRevokeRequest{ID: id()}
	}
	q := &pb.LeaseCheckpointRequest{}
	for range r.IntN(3) {
		q.Checkpoints = append(q.Checkpoints, &pb.LeaseCheckpoint{ID: id(), Remaining_TTL: pick(r.Rand, 0, int64(3), 300)})
	}
	return q
}

// follower records the leases according to the notifications that it receives.
type follower struct {
	mu  sync.Mutex
	all map[int64]Lease
	log []leaseNotice
}

// leaseNotice is one notification of a follower.
type leaseNotice struct {
	kind string
	Lease
}

func (f *follower) LeaseGranted(l Lease) { f.record(leaseNotice{"granted", l}) }
func (f *follower) LeaseNoted(l Lease)   { f.record(leaseNotice{"checkpointed", l}) }
func (f *follower) LeaseGone(id int64)   { f.record(leaseNotice{"gone", Lease{ID: id}}) }

func (f *follower) record(c leaseNotice) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.log = append(f.log, c)
	if c.kind == "gone" {
		delete(f.all, c.ID)
		return
	}
	f.all[c.ID] = c.Lease
}

func (f *follower) LeasesReplaced(all []Lease) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all = map[int64]Lease{}
	for _, l := range all {
		f.all[l.ID] = l
	}
}

// checkLeases compares the leases and their keys with the model.
func (w *world) checkLeases() {
	w.t.Helper()
	got := map[int64]Lease{}
	for _, l := range w.s.Leases() {
		got[l.ID] = l
	}
	if !maps.Equal(got, w.model.leases) {
		w.t.Errorf("leases %v, want %v", got, w.model.leases)
	}
	for _, id := range leaseIDs {
		if _, ok := w.s.Lease(id); ok != (w.model.leases[id].ID != 0) {
			w.t.Errorf("lease %d exists: %v", id, ok)
		}
		keys, err := w.s.leaseKeys(id)
		must(w.t, err)
		if want := w.model.attachedKeys(id); !slices.EqualFunc(keys, want, bytes.Equal) {
			w.t.Errorf("keys of lease %d: %q, want %q", id, keys, want)
		}
	}
	var f follower
	w.s.FollowLeases(&f)
	for range 20 {
		w.write()
	}
	w.s.FollowLeases(nil)
	if !maps.Equal(f.all, w.model.leases) {
		w.t.Errorf("the follower has leases %v, want %v", f.all, w.model.leases)
	}
}

// leaseKeys returns the keys that are attached to a lease, sorted.
func (s *Store) leaseKeys(id int64) (keys [][]byte, err error) {
	err = s.EachLeaseKey(context.Background(), id, func(key []byte) error {
		keys = append(keys, slices.Clone(key))
		return nil
	})
	return keys, err
}
