package server

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/server/internal/service"
)

// peerTimeout is how long a member waits for another member's status. Tests raise it.
var peerTimeout = time.Second

// newAdmin returns the handler of the routes under /v1/.
func (s *Server) newAdmin() *admin.Handler {
	return admin.NewHandler(admin.Config{
		Node:         s.node,
		Authorize:    func(*http.Request) bool { return true }, // the table of routes has decided
		Timeout:      s.cfg.RequestTimeout,
		Disk:         s.diskUsage,
		PeerTLS:      s.cfg.peerScheme() == "https",
		Authority:    s.node.Authority(),
		RefuseIssue:  s.cfg.refusesClusterCertificates(),
		CheckClients: s.checkClients,
		Protection:   s.protection,
		RequestType:  service.AdminRequest,
		PeerTimeout:  peerTimeout,
	})
}

// diskUsage measures the store and the file system of this member.
func (s *Server) diskUsage() admin.DiskUsage {
	d := admin.DiskUsage{Quota: max(s.cfg.Limits.QuotaBytes, 0)}
	d.Store, d.Used = s.store.Size()
	if free, total, err := s.node.DiskSpace(); err == nil {
		d.Free, d.Total = free, total
	}
	return d
}

// ClusterStatus asks all other members for their status, which takes up to about a second.
func (s *Server) ClusterStatus(ctx context.Context) admin.ClusterStatus {
	return s.admin.ClusterStatus(ctx)
}

// serveClusterView serves the cluster's status and the output of `muster why` to the web console. They share a
// response so that both come from the same member, even through a load balancer, and occupy only one of the browser's
// few connections.
func (s *Server) serveClusterView(w http.ResponseWriter, r *http.Request) {
	var view struct {
		Status admin.ClusterStatus `json:"status"`
		Why    admin.WhyAnswer     `json:"why"`
	}
	var group sync.WaitGroup
	group.Go(func() { view.Status = s.ClusterStatus(r.Context()) })
	view.Why = s.explain(r, true)
	group.Wait()
	adminapi.WriteJSON(w, http.StatusOK, view)
}

// Transfer transfers leadership to the given voter. See [muster.Node.Transfer].
func (s *Server) Transfer(ctx context.Context, to cluster.NodeID) error {
	return s.node.Transfer(ctx, to)
}

// Remove removes a member from the cluster for good. See [muster.Node.Remove].
func (s *Server) Remove(ctx context.Context, id cluster.NodeID) error {
	return s.node.Remove(ctx, id)
}

// RemoveBelowFloor is like [Server.Remove], but ignores the policy's minimum number of voters.
func (s *Server) RemoveBelowFloor(ctx context.Context, id cluster.NodeID) error {
	return s.node.RemoveBelowFloor(ctx, id)
}
