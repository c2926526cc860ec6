// Package hashcheck finds members whose data differs from that of the others, by
// comparing hashes.
package hashcheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/etcd/service"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/kv"
)

// request asks another member for the hash of its keys.
type request struct {
	Revision int64 `json:"revision"`
}

type response struct {
	Hash      uint32 `json:"hash"`
	Compacted int64  `json:"compacted"`
	Behind    bool   `json:"behind,omitempty"` // the member doesn't have the revision yet
	Gone      bool   `json:"gone,omitempty"`   // the member has compacted the revision
}

// Store has the method of *kv.Store that this package uses.
type Store interface {
	// HashKV returns the hash of the keys as of a revision; 0 stands for the current one.
	HashKV(ctx context.Context, rev int64) (kv.KeysHash, error)
}

// Respond handles a hash request from another member's [Checker].
func Respond(ctx context.Context, s Store, req []byte) ([]byte, error) {
	var r request
	if err := json.Unmarshal(req, &r); err != nil {
		return nil, fmt.Errorf("invalid request for a hash: %w", err)
	}
	h, err := s.HashKV(ctx, r.Revision)
	switch {
	case errors.Is(err, kv.ErrFutureRev):
		return json.Marshal(response{Behind: true})
	case errors.Is(err, kv.ErrCompacted):
		return json.Marshal(response{Gone: true})
	case err != nil:
		return nil, err
	}
	return json.Marshal(response{Hash: h.Sum, Compacted: h.Compacted})
}

// Node has the methods of *muster.Node that this package uses.
type Node interface {
	ReadIndex(ctx context.Context) (uint64, error)
	Status() *cluster.Status
	// Ask sends a request to another member, which calls [Respond] or [Monitor.Respond].
	Ask(ctx context.Context, to cluster.NodeID, req []byte) ([]byte, error)
}

// Checker compares the keys of all members.
type Checker struct {
	Node  Node
	Store Store
	// Retry is the time after which a member that is behind is asked again.
	Retry time.Duration

	skipSlow bool          // leave out members that take much longer to hash than this one
	hashTime time.Duration // how long this member's last hash took
}

// result is the result of comparing one hash of each member.
type result struct {
	Compared []cluster.NodeID `json:"compared"` // the members whose hashes were comparable
	Differ   []cluster.NodeID `json:"differ"`   // see differing
}

func newResult(members []cluster.MemberStatus, hashes []*uint32) result {
	r := result{Differ: differing(members, hashes)}
	for i, h := range hashes {
		if h != nil {
			r.Compared = append(r.Compared, members[i].ID)
		}
	}
	return r
}

// Check returns the members whose keys differ from those of more than half of all
// members. If the keys differ, but no such majority agrees, it returns the ID 0.
func (c *Checker) Check(ctx context.Context) ([]cluster.NodeID, error) {
	r, err := confirmed(ctx, c.compare)
	return r.Differ, err
}

// confirmed repeats a comparison that finds a difference, so that a single bad read accuses
// no member. The result is empty unless both find a common difference.
func confirmed(ctx context.Context, compare func(context.Context) (result, error)) (result, error) {
	first, err := compare(ctx)
	if err != nil || len(first.Differ) == 0 {
		return first, err
	}
	second, err := compare(ctx)
	second.Differ = slices.DeleteFunc(second.Differ, func(id cluster.NodeID) bool {
		return !slices.Contains(first.Differ, id)
	})
	if len(second.Differ) == 0 {
		return result{}, err
	}
	return second, err
}

func (c *Checker) compare(ctx context.Context) (result, error) {
	if _, err := c.Node.ReadIndex(ctx); err != nil {
		return result{}, err
	}
	start := time.Now()
	own, err := c.Store.HashKV(ctx, 0)
	if err != nil {
		return result{}, err
	}
	c.hashTime = time.Since(start)
	if c.skipSlow {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, askTimeout+20*c.hashTime)
		defer cancel()
	}
	st := c.Node.Status()
	hashes := make([]*uint32, len(st.Members))
	var group sync.WaitGroup
	for i, m := range st.Members {
		if m.ID == st.Self.ID {
			hashes[i] = &own.Sum
			continue
		}
		group.Go(func() { hashes[i] = c.HashOf(ctx, m.ID, own) })
	}
	group.Wait()
	return newResult(st.Members, hashes), nil
}

// maxAttempts bounds how often a member that is behind is asked. One member that
// stays behind must not prevent the comparison of the others.
const maxAttempts = 60

// HashOf returns a member's hash at own.Revision, where own is the local member's hash.
// It returns nil if the member does not respond, or has compacted up to another revision:
// such hashes can't be compared.
func (c *Checker) HashOf(ctx context.Context, id cluster.NodeID, own kv.KeysHash) *uint32 {
	req, err := json.Marshal(request{Revision: own.Revision})
	if err != nil {
		return nil
	}
	for range maxAttempts {
		b, err := c.Node.Ask(ctx, id, append([]byte{service.HashRequest}, req...))
		var r response
		if err != nil || json.Unmarshal(b, &r) != nil {
			return nil
		}
		if !r.Behind {
			if r.Gone || r.Compacted != own.Compacted {
				return nil
			}
			return &r.Hash
		}
		if wait.Sleep(ctx, c.Retry) != nil {
			return nil
		}
	}
	return nil
}

// differing returns the members whose hash differs from the majority's, or the ID 0 if
// hashes differ and none has a majority. hashes[i] is the hash of members[i], or nil if
// it is unknown.
func differing(members []cluster.MemberStatus, hashes []*uint32) (out []cluster.NodeID) {
	count := map[uint32]int{}
	for _, h := range hashes {
		if h != nil {
			count[*h]++
		}
	}
	if len(count) < 2 {
		return nil
	}
	for majority, n := range count {
		if 2*n <= len(members) {
			continue
		}
		for i, h := range hashes {
			if h != nil && *h != majority {
				out = append(out, members[i].ID)
			}
		}
		return out
	}
	return []cluster.NodeID{0}
}
