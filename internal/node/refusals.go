package node

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// refusals holds the last refused connection for each peer and direction.
type refusals struct {
	mu   sync.Mutex
	last map[refusalKey]refused
}

type refusalKey struct {
	id     cluster.NodeID
	addr   string
	byPeer bool // the peer refused this node
}

// refused describes a refused connection.
type refused struct {
	diagnose.Refusal           // without Age
	last             time.Time // last attempt
	solved           bool      // a node with this address was accepted after the last attempt
}

const (
	// maxRefusals is the maximum number of entries in refusals. It limits the memory that
	// unknown nodes can use.
	maxRefusals = 256
	// refusalExpiry is how long a refused connection is still reported after the last attempt to connect.
	refusalExpiry = 5 * time.Minute
	// tlsRefusalExpiry is like refusalExpiry, but for TLS errors. An affected node retries every few seconds, so an
	// error that has not recurred was probably fixed.
	tlsRefusalExpiry = 10 * time.Second
)

// recent reports whether the refusal is recent enough to be reported.
func (x refused) recent(now time.Time) bool {
	if x.Code.TLS() {
		return now.Sub(x.last) < tlsRefusalExpiry
	}
	return now.Sub(x.last) < refusalExpiry
}

// put records a refusal. It returns false if the previous refusal under k had the same
// reason.
func (r *refusals) put(k refusalKey, name string, x *wire.Refusal, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if old, ok := r.last[k]; ok && old.Code == x.Code && old.Cause == x.Reason {
		old.last, old.Attempts, old.solved = now, old.Attempts+1, false
		r.last[k] = old
		return false
	}
	if r.last == nil || len(r.last) >= maxRefusals {
		r.last = map[refusalKey]refused{}
	}
	r.last[k] = refused{ID: k.id, Name: name, Addr: k.addr, Code: x.Code, Cause: x.Reason, Attempts: 1, last: now}
	return true
}

// accepted marks earlier refusals of the peer at addr as resolved, now that it has connected. They are no longer
// reported, but are kept so that a recurrence is not logged again.
func (r *refusals) accepted(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, x := range r.last {
		if k.addr == addr {
			x.solved = true
			r.last[k] = x
		}
	}
}

// own returns the connections that this node has recently refused, sorted by address.
func (r *refusals) own(now time.Time) (out []diagnose.Refusal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, x := range r.last {
		if !k.byPeer && !x.solved && x.recent(now) {
			x.Age = now.Sub(x.last)
			out = append(out, x.Refusal)
		}
	}
	slices.SortFunc(out, func(a, b diagnose.Refusal) int {
		return cmp.Or(cmp.Compare(a.Addr, b.Addr), cmp.Compare(a.ID, b.ID))
	})
	return out
}
