package server

import (
	"context"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/service"
)

// earlierPeers is a node whose peers run release 0.3.0, and have the given status. An empty status stands for a
// member that is starting, and refuses all requests.
type earlierPeers struct {
	service.Node
	status string
}

func (earlierPeers) Status() *cluster.Status {
	return &cluster.Status{Members: []cluster.MemberStatus{{Member: cluster.Member{ID: 2}, Connected: true}}}
}

func (n earlierPeers) Ask(_ context.Context, _ cluster.NodeID, request []byte) ([]byte, error) {
	if string(request) != "v/v1/status" || n.status == "" {
		return nil, muster.ErrRefused
	}
	return []byte(`{"body":` + n.status + `}`), nil
}

func TestProgressOfAnEarlierReleaseIsKnown(t *testing.T) {
	for status, want := range map[string]uint64{
		`{"leader":"0000000000000002","applied":7}`: 7,
		`{"applied":7}`: 0,
		``:              0,
	} {
		m := &service.Member{Node: earlierPeers{status: status}, ElectionTimeout: time.Minute}
		if applied, serves := askServing(t.Context(), m, []cluster.NodeID{2}); applied != want || serves != (want > 0) {
			t.Errorf("status %s: applied %d, serves %t; want %d", status, applied, serves, want)
		}
	}
}
