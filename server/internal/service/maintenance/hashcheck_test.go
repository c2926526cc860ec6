package maintenance

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/service"
)

func members(n int) (out []cluster.MemberStatus) {
	for i := range n {
		out = append(out, cluster.MemberStatus{Member: cluster.Member{ID: cluster.NodeID(i + 1)}})
	}
	return out
}

// hashed is a member and its store, at revision 7.
type hashed struct {
	service.Node // nil; the test calls only the methods below

	HashStore
	members int
	ask     func(ctx context.Context, to cluster.NodeID, req []byte) ([]byte, error)
}

func (n hashed) Ask(ctx context.Context, to cluster.NodeID, req []byte) ([]byte, error) {
	return n.ask(ctx, to, req)
}

func (n hashed) ReadIndex(context.Context) (uint64, error) { return 1, nil }
func (n hashed) Status() *cluster.Status {
	all := members(n.members)
	return &cluster.Status{Self: all[0].Member, Members: all}
}

func (n hashed) HashKV(_ context.Context, rev int64) (kv.KeysHash, error) {
	if rev > 7 {
		return kv.KeysHash{}, kv.ErrFutureRev
	}
	return kv.KeysHash{Sum: 42, Compacted: -1, Revision: 7}, nil
}

func TestCheck(t *testing.T) {
	encoded := func(r response) []byte {
		b, err := json.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	behind, other, compacted := encoded(response{Behind: true}), encoded(response{Hash: 1, Compacted: -1}), encoded(response{Hash: 1, Compacted: 3})
	for _, c := range []struct {
		name    string
		members int
		answers map[cluster.NodeID][][]byte // the first ones; then members respond as they should
		want    []cluster.NodeID
	}{
		{"all are equal, and one is behind at first", 3, map[cluster.NodeID][][]byte{2: {behind}}, nil},
		{"one differs once", 3, map[cluster.NodeID][][]byte{3: {other}}, nil},
		{"one differs twice", 3, map[cluster.NodeID][][]byte{3: {other, other}}, []cluster.NodeID{3}},
		{"one has compacted more", 3, map[cluster.NodeID][][]byte{3: {compacted, compacted}}, nil},
		{"one stays behind, and two are no majority of four", 4, map[cluster.NodeID][][]byte{2: slices.Repeat([][]byte{behind}, 2*maxAttempts), 3: {other, other}}, []cluster.NodeID{0}},
	} {
		next := make([]int, c.members+1)
		n := hashed{members: c.members}
		n.ask = func(ctx context.Context, to cluster.NodeID, req []byte) ([]byte, error) {
			next[to]++
			if list := c.answers[to]; next[to] <= len(list) {
				return list[next[to]-1], nil
			}
			return RespondWithHash(ctx, n, req[1:])
		}
		m := HashMonitor{Node: n, Store: n, Size: func() int64 { return 0 }}
		if got, err := m.compareKeys(t.Context(), patience{timeout: time.Hour, retry: time.Microsecond}); err != nil || !slices.Equal(got.Wrong, c.want) {
			t.Errorf("%s: %v, %v, want %v", c.name, got, err, c.want)
		}
	}
}

func TestRespond(t *testing.T) {
	if _, err := RespondWithHash(t.Context(), hashed{}, []byte("{")); err == nil {
		t.Error("an invalid request is answered")
	}
	if a, err := RespondWithHash(t.Context(), hashed{}, []byte(`{"revision":99}`)); err != nil || !strings.Contains(string(a), `"behind":true`) {
		t.Errorf("a future revision: %s, %v", a, err)
	}
}
