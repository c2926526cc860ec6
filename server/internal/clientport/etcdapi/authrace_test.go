package etcdapi

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/kv"
)

// turningStore calls a function right before the n-th call of Auth.
type turningStore struct {
	Store
	left atomic.Int32
	turn func()
}

func (s *turningStore) Auth() *kv.Auth {
	if s.left.Add(-1) == 0 {
		s.turn()
	}
	return s.Store.Auth()
}

// TestSecretsStayHidden: if a caller loses a permission or the token at any point of a
// read, the read does not return values that were written later.
func TestSecretsStayHidden(t *testing.T) {
	for lost, lose := range map[string]func(*testing.T, *rig){
		"permission": func(t *testing.T, r *rig) {
			if _, err := r.as(t, "root").UserRevokeRole(testContext(t), "ann", "ab"); err != nil {
				t.Error(err)
			}
		},
		"token": func(t *testing.T, r *rig) {
			if _, err := r.as(t, "root").UserChangePassword(testContext(t), "ann", "other"); err != nil {
				t.Error(err)
			}
		},
	} {
		for _, streams := range []bool{false, true} {
			for n := int32(1); ; n++ {
				if !stayHidden(t, lost, lose, streams, n) {
					if n < 3 {
						t.Errorf("users were looked at %d times", n)
					}
					break
				}
			}
		}
	}
}

// stayHidden returns false if the read ended before the n-th call of Auth.
func stayHidden(t *testing.T, lost string, lose func(*testing.T, *rig), streams bool, n int32) (turned bool) {
	r := newRig(t)
	r.guard(t)
	root, ctx := r.as(t, "root"), testContext(t)
	if _, err := root.Put(ctx, "a", "public"); err != nil {
		t.Fatal(err)
	}
	r.tokens.Grant("abc.1", "ann")
	ctx = metadata.AppendToOutgoingContext(ctx, "token", "abc.1")
	c := pb.NewKVClient(r.conn(t))
	s := &turningStore{Store: r.node.store}
	s.turn = func() {
		turned = true
		lose(t, r)
		if _, err := root.Put(testContext(t), "a", "secret"); err != nil {
			t.Error(err)
		}
	}
	s.left.Store(n)
	r.api.cfg.Store = s
	for _, kv := range readAll(ctx, c, streams) {
		if string(kv.Value) == "secret" {
			t.Errorf("the %s was lost before look %d at the users, stream %v: the secret is read", lost, n, streams)
		}
	}
	return turned
}

// readAll returns all keys that were received, also before an error.
func readAll(ctx context.Context, c pb.KVClient, streams bool) (kvs []*mvccpb.KeyValue) {
	req := &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b"), Serializable: true}
	if !streams {
		resp, err := c.Range(ctx, req)
		if err != nil {
			return nil
		}
		return resp.Kvs
	}
	stream, err := c.RangeStream(ctx, req)
	for err == nil {
		var part *pb.RangeStreamResponse
		if part, err = stream.Recv(); err == nil {
			kvs = append(kvs, part.RangeResponse.Kvs...)
		}
	}
	return kvs
}

// outlookTurningStore is like turningStore for the calls of AuthOutlook.
type outlookTurningStore struct{ turningStore }

func (s *outlookTurningStore) Auth() *kv.Auth { return s.Store.Auth() }

func (s *outlookTurningStore) AuthOutlook(through uint64) kv.AuthOutlook {
	if s.left.Add(-1) == 0 {
		s.turn()
	}
	return s.Store.AuthOutlook(through)
}

// etcd's client doesn't retry a watch that was refused.
func TestUnrelatedChangeRefusesNoWatch(t *testing.T) {
	r := newRig(t)
	r.guard(t)
	root := r.as(t, "root")
	r.tokens.Grant("abc.1", "ann")
	ctx := metadata.NewIncomingContext(testContext(t), metadata.Pairs("token", "abc.1"))
	s := &outlookTurningStore{turningStore{Store: r.node.store}}
	r.api.cfg.Store = s
	for n := int32(1); s.left.Load() <= 0; n++ {
		s.turn = func() {
			if _, err := root.RoleAdd(testContext(t), fmt.Sprint("role", n)); err != nil {
				t.Error(err)
			}
		}
		s.left.Store(n)
		if err := (&watchStream{Server: r.api}).mayWatch(ctx, []byte("a"), nil); err != nil {
			t.Errorf("a role was added before call %d: %v", n, err)
		}
	}
}
