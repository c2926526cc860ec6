package server

import (
	"context"
	"sync/atomic"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/compare"
	nodemember "github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	nodemetrics "github.com/musterhq/muster/metrics"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/telemetry"
	"github.com/musterhq/muster/server/internal/service/maintenance"
	"github.com/musterhq/muster/server/internal/service/space"
)

// firstProgramRequest is the lowest request type that the embedding program may use. The type is the first byte of a
// request between members; lower values are reserved for the server.
const firstProgramRequest = 0x80

// callbacks holds the state that the node's and the store's callbacks use. They can run before the Server exists.
type callbacks struct {
	requests    muster.RequestMux
	changes     wait.Changes
	events      adminapi.Recorder
	metrics     *telemetry.Metrics
	guard       *compare.Guard
	hold        *nodemember.Hold
	rangeWrites *etcdapi.RangeWrites
	nodeMetrics *nodemetrics.Recorder
	reserve     *space.Reserve         // nil on a member without data
	server      atomic.Pointer[Server] // nil until the server runs
}

// addTo installs the server's callbacks in cfg, wrapping any that the program has set.
func (c *callbacks) addTo(cfg *muster.Config) {
	c.nodeMetrics = nodemetrics.Attach(cfg)
	private.Options(cfg).PeerHTTP = c.servePeerHTTP
	onEvent, answer := cfg.OnEvent, cfg.Answer
	cfg.OnEvent = func(e event.Event) {
		c.events.Add(e)
		if s := c.server.Load(); s != nil {
			s.audit.NodeEvent(e)
		}
		onEvent(e)
	}
	cfg.Answer = func(ctx context.Context, from cluster.NodeID, request []byte) ([]byte, error) {
		if answer != nil && len(request) > 0 && request[0] >= firstProgramRequest {
			return answer(ctx, from, request)
		}
		if s := c.server.Load(); s != nil {
			if err := s.checkRequester(from, request); err != nil {
				return nil, err
			}
		}
		return c.requests.Answer(ctx, from, request)
	}
}

// markNewCluster adds an event hook that records the initial history retention when the node founds a cluster.
func (c *Config) markNewCluster(fs fsys.FS, node *muster.Config) {
	next := node.OnEvent
	node.OnEvent = func(e event.Event) {
		if f, founded := e.(event.Founded); founded && c.AutoCompaction.Initial {
			if err := maintenance.NoteInitialRetention(fs, node.DataDir, f.Cluster); err != nil {
				node.Logger.Warn("can't record the initial retention, so the cluster may keep all history", "err", err)
			}
		}
		next(e)
	}
}
