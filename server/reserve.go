package server

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/etcd/service/reserve"
	"github.com/musterhq/muster/statemachine"
)

// reservingNode wraps a node so that commands use the reserve when the disk is full.
type reservingNode struct {
	member
	reserve *reserve.Reserve
}

// Propose passes the command to the node, and repeats that while the reserve makes room.
func (n reservingNode) Propose(ctx context.Context, command []byte) (statemachine.Result, error) {
	for first := time.Now(); ; {
		result, err := n.member.Propose(ctx, command)
		if !errors.Is(err, muster.ErrDiskFull) || !n.reserve.AwaitRoom(ctx, first) {
			return result, err
		}
	}
}

// Commit is like Propose for [muster.Node.Commit].
func (n reservingNode) Commit(ctx context.Context, command []byte) (uint64, error) {
	for first := time.Now(); ; {
		index, err := n.member.Commit(ctx, command)
		if !errors.Is(err, muster.ErrDiskFull) || !n.reserve.AwaitRoom(ctx, first) {
			return index, err
		}
	}
}

// unreservedUsage is like diskUsage, but the reserve doesn't count as free.
func (s *Server) unreservedUsage() admin.DiskUsage {
	d := s.diskUsage()
	d.Free = s.reserve.Unreserved(d.Free)
	return d
}
