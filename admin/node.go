package admin

import (
	"context"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// Node has the methods of a *muster.Node that this package uses. Later releases may add methods.
type Node interface {
	Status() *cluster.Status
	Why() []event.Reason
	Survey(ctx context.Context) event.Survey
	ReadIndex(ctx context.Context) (uint64, error)
	Ask(ctx context.Context, to cluster.NodeID, request []byte) ([]byte, error)
	Approve(ctx context.Context, peerURL string) (cluster.Announced, error)
	Promote(ctx context.Context, id cluster.NodeID) error
	Remove(ctx context.Context, id cluster.NodeID) error
	RemoveBelowFloor(ctx context.Context, id cluster.NodeID) error
	Leave(ctx context.Context) error
	LeaveBelowFloor(ctx context.Context) error
	Transfer(ctx context.Context, to cluster.NodeID) error
	AbandonGenesis(ctx context.Context, gone []string) error
	SetPolicy(ctx context.Context, settings map[string]string, why string) error
	Plan(ctx context.Context, suppose string) (event.Forecast, error)
}
