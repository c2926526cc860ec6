package transport

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
)

// reportPause is the minimum time between two calls of Handler.Unreachable for the
// same peer.
const reportPause = 100 * time.Millisecond

// unreachable queues calls to Handler.Unreachable for a separate goroutine, so that Send never waits for the Handler.
type unreachable struct {
	changed chan struct{} // capacity 1
	mu      sync.Mutex
	peers   []cluster.NodeID // to be reported; no duplicates
}

func (u *unreachable) add(id cluster.NodeID) {
	u.mu.Lock()
	if !slices.Contains(u.peers, id) {
		u.peers = append(u.peers, id)
	}
	u.mu.Unlock()
	wait.Notify(u.changed)
}

func (u *unreachable) run(ctx context.Context, report func(cluster.NodeID)) {
	for {
		select {
		case <-u.changed:
		case <-ctx.Done():
			return
		}
		u.mu.Lock()
		peers := u.peers
		u.peers = nil
		u.mu.Unlock()
		for _, id := range peers {
			report(id)
		}
		if wait.Sleep(ctx, reportPause) != nil {
			return
		}
	}
}
