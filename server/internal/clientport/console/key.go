package console

import (
	"bytes"
	"context"
	"errors"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv"
)

const (
	// pageVersions is the number of versions in one page of a key's history.
	pageVersions = 20
	// previewBytes is how much of each value a key's history includes.
	previewBytes = 256
)

type keyRequest struct {
	Key      []byte `json:"key"`
	Revision int64  `json:"revision,string"` // 0: the current revision
	Against  int64  `json:"against,string"`  // for get: the revision of a version to compare with; 0: none
}

func (r keyRequest) keys() (key, end []byte) { return r.Key, nil }

// version is the state of a key after one change.
type version struct {
	Value    []byte `json:"value"`
	Size     int    `json:"size"` // of the whole value
	Revision int64  `json:"revision,string"`
	Created  int64  `json:"created,string"`
	Version  int64  `json:"version,string"` // 0: the key does not exist
	Lease    int64  `json:"lease,string"`
}

func versionOf(c *mvccpb.KeyValue) version {
	return version{c.GetValue(), len(c.GetValue()), c.GetModRevision(), c.GetCreateRevision(), c.GetVersion(), c.GetLease()}
}

type getResponse struct {
	version
	Writable bool   `json:"writable"`
	Stale    bool   `json:"stale"`
	Diff     string `json:"diff"` // replaces the value if the request has Against
}

// comparing lets only one diff of two values run at a time, because each may need tens of megabytes.
var comparing sync.Mutex

// get returns the state of a key at a revision.
func (c *Console) get(ctx context.Context, r keyRequest) (resp getResponse, err error) {
	var other *mvccpb.KeyValue
	resp.Stale, err = c.read(ctx, func(u user) error {
		if err := u.auth.MayRead(u.caller, r.Key, nil); err != nil {
			return err
		}
		change, err := c.versionAt(r.Key, r.Revision)
		if err == nil && r.Against != 0 {
			other, err = c.versionAt(r.Key, r.Against)
		}
		resp.version, resp.Writable = versionOf(change), u.auth.MayWrite(u.caller, r.Key, nil) == nil
		return err
	})
	if err == nil && r.Against != 0 {
		comparing.Lock()
		defer comparing.Unlock()
		resp.Diff, resp.Value = Diff(other.GetValue(), resp.Value), nil
	}
	return resp, err
}

// versionAt is like Store.LastChange, but also finds the version that was current at the compacted revision.
func (c *Console) versionAt(key []byte, rev int64) (*mvccpb.KeyValue, error) {
	change, err := c.Store.LastChange(key, rev)
	if errors.Is(err, kv.ErrCompacted) {
		_, compacted := c.Store.Revision()
		if kept, _ := c.Store.LastChange(key, compacted); kept != nil && kept.ModRevision <= rev {
			return kept, nil
		}
	}
	return change, err
}

type historyResponse struct {
	Versions  []version `json:"versions"`         // newest first
	Next      int64     `json:"next,string"`      // the revision of the next page; 0 on the last page
	Compacted int64     `json:"compacted,string"` // the history before this revision is lost; 0: it is complete
}

// history returns one page of the changes of a key up to a revision, including deletions.
func (c *Console) history(ctx context.Context, r keyRequest) (resp historyResponse, err error) {
	resp.Versions = []version{}
	_, err = c.read(ctx, func(u user) error {
		if err := u.auth.MayRead(u.caller, r.Key, nil); err != nil {
			return err
		}
		for change, err := range Changes(c.Store.LastChange, r.Key, r.Revision) {
			switch {
			case err != nil:
				return err
			case len(resp.Versions) == pageVersions:
				resp.Next = resp.Versions[pageVersions-1].Revision - 1
				return nil
			}
			v := versionOf(change)
			v.Value = bytes.Clone(v.Value[:min(v.Size, previewBytes)])
			resp.Versions = append(resp.Versions, v)
		}
		return nil
	})
	_, resp.Compacted = c.Store.Revision()
	return resp, err
}

type leaseRequest struct {
	ID int64 `json:"id,string"`
}

type leaseResponse struct {
	Left    int64 `json:"left"` // seconds; -1: the lease has expired or was revoked
	Granted int64 `json:"granted"`
}

// lease returns the remaining and the granted TTL of a lease.
func (c *Console) lease(ctx context.Context, r leaseRequest) (leaseResponse, error) {
	resp, err := pb.NewLeaseClient(c.Conn).LeaseTimeToLive(c.API.OnBehalf(ctx), &pb.LeaseTimeToLiveRequest{ID: r.ID})
	return leaseResponse{resp.GetTTL(), resp.GetGrantedTTL()}, err
}

type writeRequest struct {
	Key      []byte `json:"key"`
	Value    []byte `json:"value"`
	Delete   bool   `json:"delete"`
	Revision int64  `json:"revision,string"` // of the version that the user saw; 0: the key must not exist
}

var (
	errChanged  = status.Error(codes.Aborted, "the key was changed in the meantime")
	errNoLeader = status.Error(codes.FailedPrecondition, "nothing was changed, because this member knows no leader")
)

// write creates, changes or deletes a key, unless the key has changed since the user read
// it. A changed key keeps its lease.
func (c *Console) write(ctx context.Context, r writeRequest) (none struct{}, err error) {
	if c.Node.Glance().Leader == 0 {
		return none, errNoLeader
	}
	op := &pb.RequestOp{}
	if r.Delete {
		op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: r.Key}}
	} else {
		op.Request = &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: r.Key, Value: r.Value, IgnoreLease: r.Revision != 0}}
	}
	unchanged := &pb.Compare{Key: r.Key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: r.Revision}}
	resp, err := pb.NewKVClient(c.Conn).Txn(c.API.OnBehalf(ctx),
		&pb.TxnRequest{Compare: []*pb.Compare{unchanged}, Success: []*pb.RequestOp{op}})
	if err == nil && !resp.GetSucceeded() {
		err = errChanged
	}
	return none, err
}
