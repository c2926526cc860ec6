// Package undo brings the keys with one prefix back to an earlier state, with new writes to a running
// cluster. [Compare] makes a [Plan], which can be shown to the user, and [Plan.Apply] carries it out.
// [Diff] only compares two states, and [Suggester] finds the changes that a user may want to undo.
//
// A plan is kept in a file, so memory use does not depend on the number of keys.
package undo

import (
	"bufio"
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"io"
	"iter"
	"os"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/keyrange"
)

// Cluster sends requests to the running cluster. Its errors are those of a client.Conn.
type Cluster struct {
	// Range reads keys at one revision, and passes them to handle in chunks. Leases must be usable while Range runs.
	Range  func(ctx context.Context, req *pb.RangeRequest, handle func(part *pb.RangeResponse, last bool) error) error
	KV     pb.KVClient
	Leases pb.LeaseClient
}

// Store holds the earlier state to which keys are reverted. A kv.Store implements it.
type Store interface {
	RangeStream(ctx context.Context, req *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error
}

// Options configures [Compare].
type Options struct {
	Prefix       []byte           // empty: all keys
	OneKey       bool             // Prefix is a whole key, and longer keys are left alone
	KeepNew      bool             // don't delete the keys that the earlier state lacks
	WithoutLease bool             // restore a key whose lease has ended without a lease, instead of skipping it
	MakeRoom     bool             // only delete: the keys that the earlier state lacks, and those whose values have grown
	Progress     func(keys int64) // called with the number of keys compared so far; may be nil
}

// Action is what a plan does with a key.
type Action string

// These are the values of [Action].
const (
	Create Action = "create"
	Change Action = "change"
	Delete Action = "delete"
	Skip   Action = "skip" // the key stays as it is, because its earlier lease has ended
)

// Step is the action that an undo [Plan] takes for one key.
type Step struct {
	Action      Action
	Key         []byte
	Value       []byte // in the earlier state
	Lease       int64  // to which the key is attached again; 0: none
	LosesLease  bool   // the key is restored without its lease, which has ended
	ModRevision int64  // of the key in the cluster when it was compared; 0: it did not exist
	CurrentSize int    // of the value in the cluster
}

// Counts holds the number of keys for each outcome of the comparison.
type Counts struct {
	Create    int64 `json:"create"`
	Change    int64 `json:"change"`
	Delete    int64 `json:"delete"`
	Skip      int64 `json:"skip"`
	KeepNew   int64 `json:"keep_new"` // see Options.KeepNew
	Unchanged int64 `json:"unchanged"`
}

// Writes returns the number of keys that are created, changed or deleted.
func (c Counts) Writes() int64 { return c.Create + c.Change + c.Delete }

// Plan lists the keys that differ between the earlier state and the cluster.
type Plan struct {
	Counts Counts
	// Revision is the cluster's revision at which the keys were compared. If that revision was compacted
	// meanwhile, the remaining keys were compared at a later one, and LastRevision is higher.
	Revision, LastRevision int64
	// DeletesOnly makes Apply leave out all puts.
	DeletesOnly bool

	cluster Cluster
	opt     Options
	path    string         // of the file with the steps
	leases  map[int64]bool // whether a lease exists

	// These fields determine the order of the puts and deletes; see [Plan.Fit].
	deletesLast           bool
	earlyKeys, earlyBytes int64 // puts that add this many keys and bytes precede all other writes
	// The limits on a transaction's size. They are lowered when the cluster rejects a transaction as too large.
	maxSteps, maxBytes int
}

// partBytes is the approximate batch size for reading the earlier state that an undo restores.
const partBytes = 1 << 20

// Compare compares the cluster with its earlier state, and writes an undo plan to a new file at path. The caller must
// remove the file.
func Compare(ctx context.Context, c Cluster, earlier Store, path string, opt Options) (*Plan, error) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	p := &Plan{cluster: c, opt: opt, path: path, leases: map[int64]bool{}, DeletesOnly: opt.MakeRoom}
	p.maxSteps, p.maxBytes = kv.MaxTxnOps, maxBatchBytes
	w := bufio.NewWriter(file)
	steps, compared := gob.NewEncoder(w), int64(0)
	err = eachPair(ctx, StateOf(earlier, opt), p.eachCurrent, func(old, current *mvccpb.KeyValue) error {
		if compared++; opt.Progress != nil && compared%1024 == 0 {
			opt.Progress(compared)
		}
		step, err := p.decide(ctx, old, current)
		if step == nil {
			return err
		}
		return steps.Encode(step)
	})
	if err != nil {
		return nil, err
	}
	return p, errors.Join(w.Flush(), file.Close())
}

// Revision returns the current revision of the cluster. It fails if the user may not read the keys of opt.
func Revision(ctx context.Context, c Cluster, opt Options) (int64, error) {
	req := opt.request()
	req.CountOnly = true
	resp, err := c.KV.Range(ctx, req)
	return resp.GetHeader().GetRevision(), err
}

// request returns a request for the keys that o selects.
func (o Options) request() *pb.RangeRequest {
	switch {
	case o.OneKey:
		return &pb.RangeRequest{Key: o.Prefix}
	case len(o.Prefix) == 0:
		return &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	}
	return &pb.RangeRequest{Key: o.Prefix, RangeEnd: keyrange.Prefix(o.Prefix).End()}
}

// eachPair calls visit for each key of two states, in order. old is nil if the earlier state lacks the key, and
// current is nil if the later one does.
func eachPair(ctx context.Context, earlier, later State, visit func(old, current *mvccpb.KeyValue) error) error {
	next, stop := iter.Pull2(keysOf(ctx, earlier))
	defer stop()
	old, readErr, _ := next()
	// visitOld visits the earlier state's remaining keys below limit. A nil limit means all of them.
	visitOld := func(limit []byte) error {
		for ; old != nil && (limit == nil || bytes.Compare(old.Key, limit) < 0); old, readErr, _ = next() {
			if err := visit(old, nil); err != nil {
				return err
			}
		}
		return readErr
	}
	err := later(ctx, func(current *mvccpb.KeyValue) error {
		if err := visitOld(current.Key); err != nil {
			return err
		}
		if !bytes.Equal(old.GetKey(), current.Key) {
			return visit(nil, current)
		}
		same := old
		old, readErr, _ = next()
		return visit(same, current)
	})
	if err != nil {
		return err
	}
	return visitOld(nil)
}

// keysOf returns the keys of a state. If reading fails, the last element is the error.
func keysOf(ctx context.Context, state State) iter.Seq2[*mvccpb.KeyValue, error] {
	return func(yield func(*mvccpb.KeyValue, error) bool) {
		stopped := errors.New("stopped")
		err := state(ctx, func(kv *mvccpb.KeyValue) error {
			if !yield(kv, nil) {
				return stopped
			}
			return nil
		})
		if err != nil && !errors.Is(err, stopped) {
			yield(nil, err)
		}
	}
}

// eachCurrent calls visit for each key in the cluster, in order. After a compaction it continues at the
// newest revision. That is safe, because each write is guarded by the mod revision of its own key.
func (p *Plan) eachCurrent(ctx context.Context, visit func(*mvccpb.KeyValue) error) error {
	for from := p.opt.request().Key; ; {
		req := p.opt.request()
		req.Key = from
		err := p.cluster.Range(ctx, req, func(part *pb.RangeResponse, _ bool) error {
			if p.LastRevision = part.GetHeader().GetRevision(); p.Revision == 0 {
				p.Revision = p.LastRevision
			}
			for _, kv := range part.GetKvs() {
				if err := visit(kv); err != nil {
					return err
				}
				from = keyrange.After(kv.Key)
			}
			return nil
		})
		if !errors.Is(err, rpctypes.ErrGRPCCompacted) || bytes.Equal(from, req.Key) {
			return err
		}
	}
}

// decide compares a key's earlier version, old, with its current one, and adds the outcome to p.Counts. It returns
// the planned action for the key, or nil if the key needs none.
func (p *Plan) decide(ctx context.Context, old, current *mvccpb.KeyValue) (*Step, error) {
	s := &Step{
		Key:         old.GetKey(),
		Value:       old.GetValue(),
		Lease:       old.GetLease(),
		ModRevision: current.GetModRevision(),
		CurrentSize: len(current.GetValue()),
	}
	switch {
	case old == nil && p.opt.KeepNew:
		p.Counts.KeepNew++
		return nil, nil
	case old == nil:
		p.Counts.Delete++
		s.Action, s.Key = Delete, current.Key
		return s, nil
	}
	if !s.isDone(current) {
		if skip, err := p.checkLease(ctx, s); err != nil {
			return nil, err
		} else if skip {
			p.Counts.Skip++
			s.Action = Skip
			return s, nil
		}
	}
	switch {
	case s.isDone(current): // checkLease may have removed the lease
		p.Counts.Unchanged++
		return nil, nil
	case current == nil:
		p.Counts.Create++
		s.Action = Create
	case p.opt.MakeRoom && s.effect() == shrinks:
		p.Counts.Delete++
		s.Action, s.Value = Delete, nil
	default:
		p.Counts.Change++
		s.Action = Change
	}
	return s, nil
}

// isDone reports whether the key already has the state that s would give it. current is nil for a missing key.
func (s *Step) isDone(current *mvccpb.KeyValue) bool {
	if s.Action == Delete {
		return current == nil
	}
	return current != nil && current.Lease == s.Lease && bytes.Equal(current.Value, s.Value)
}

// maxCachedLeases limits the size of Plan.leases.
const maxCachedLeases = 100_000

// checkLease reports whether s must be skipped because its lease has ended. With Options.WithoutLease,
// it removes the lease from s instead.
func (p *Plan) checkLease(ctx context.Context, s *Step) (skip bool, err error) {
	if s.Lease == 0 {
		return false, nil
	}
	exists, known := p.leases[s.Lease]
	if !known {
		resp, err := p.cluster.Leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: s.Lease})
		if err != nil {
			return false, err
		}
		if len(p.leases) >= maxCachedLeases {
			clear(p.leases)
		}
		exists = resp.GetTTL() >= 0
		p.leases[s.Lease] = exists
	}
	if !exists && p.opt.WithoutLease {
		s.Lease, s.LosesLease = 0, true
	}
	return !exists && !p.opt.WithoutLease, nil
}

// Steps calls visit for each planned change, in key order, until visit returns an error.
func (p *Plan) Steps(visit func(*Step) error) error {
	file, err := os.Open(p.path)
	if err != nil {
		return err
	}
	defer file.Close()
	for steps := gob.NewDecoder(file); ; {
		s := new(Step)
		if err := steps.Decode(s); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := visit(s); err != nil {
			return err
		}
	}
}
