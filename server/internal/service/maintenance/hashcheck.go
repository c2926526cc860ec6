package maintenance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// This file and the other hashcheck*.go files detect diverged stores by exchanging hashes between members. They rely on
// package compare to choose which members to query and to decide which have diverged.

// request asks another member for the hash of its keys.
type request struct {
	Revision int64 `json:"revision"`
	// Throttle is how long the hashing may sleep in total, to leave time for clients.
	Throttle time.Duration `json:"throttle,omitempty"`
}

type response struct {
	Hash      uint32 `json:"hash"`
	Compacted int64  `json:"compacted"`
	Behind    bool   `json:"behind,omitempty"` // the member doesn't have the revision yet
	Gone      bool   `json:"gone,omitempty"`   // the member has compacted the revision
}

// HashStore has the methods of *kv.Store that this package uses.
type HashStore interface {
	// HashKV returns the hash of the keys as of a revision; 0 stands for the current one.
	HashKV(ctx context.Context, rev int64) (kv.KeysHash, error)
	// Revision returns the current revision and the compacted one, which is 0 if there was no compaction.
	Revision() (current, compacted int64)
	// HashState returns the applied index and a hash of the store's unversioned (non-MVCC) state.
	HashState(ctx context.Context) (sum uint32, index uint64, err error)
}

// RespondWithHash handles a hash request that another member has sent with [KeysAt].
func RespondWithHash(ctx context.Context, s HashStore, req []byte) ([]byte, error) {
	var r request
	if err := json.Unmarshal(req, &r); err != nil {
		return nil, fmt.Errorf("invalid request for a hash: %w", err)
	}
	h, err := s.HashKV(wait.AllowPauses(ctx, r.Throttle), r.Revision)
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

// KeysAt returns a function that fetches a member's key hash as of at.Revision. A lagging member gets a few seconds to
// catch up. The hash is comparable only if the member's compacted revision equals at.Compacted.
func KeysAt(node service.Node, at kv.KeysHash) compare.HashFunc {
	return keysAt(node, at, shortRetry, 0)
}

// A lagging member is asked for its hash up to maxAttempts times, shortRetry or longRetry apart. The limit keeps one
// member that stays behind from blocking the comparison of the others.
const (
	maxAttempts = 60
	shortRetry  = 50 * time.Millisecond
	longRetry   = time.Second
)

func keysAt(node service.Node, at kv.KeysHash, retry, mayPause time.Duration) compare.HashFunc {
	return func(ctx context.Context, id cluster.NodeID) (uint64, bool) {
		for range maxAttempts {
			var r response
			if !ask(ctx, node, id, service.HashRequest, request{Revision: at.Revision, Throttle: mayPause}, &r) {
				break
			}
			if !r.Behind {
				return uint64(r.Hash), !r.Gone && r.Compacted == at.Compacted
			}
			if wait.Sleep(ctx, retry) != nil {
				break
			}
		}
		return 0, false
	}
}

// ask sends req to a member and decodes the response into resp. It reports whether it succeeded.
func ask(ctx context.Context, node service.Node, to cluster.NodeID, requestType byte, req, resp any) bool {
	body, _ := json.Marshal(req) // never fails for this package's requests
	b, err := node.Ask(ctx, to, append([]byte{requestType}, body...))
	return err == nil && json.Unmarshal(b, resp) == nil
}
