package server

import (
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// diskUsage is the response to GET /v1/disk. With ?cluster=1 the response is a list
// with one element for each member.
type diskUsage struct {
	ID    cluster.NodeID `json:"id"`
	Store int64          `json:"store_bytes"`
	Used  int64          `json:"store_used_bytes"` // the part of Store that counts for the quota
	Quota int64          `json:"quota_bytes"`      // 0: no quota
	Free  uint64         `json:"free_bytes"`       // of the file system
	Total uint64         `json:"total_bytes"`      // of the file system; 0: unknown
	Err   string         `json:"err,omitempty"`    // why the figures are missing
}

// diskTimeout is how long a request waits for a measurement. It is shorter than the time
// that another member waits for the response.
const diskTimeout = 800 * time.Millisecond

// diskHandler serves the disk usage. The usage is not part of /v1/status, because
// measuring can block while a disk stalls.
type diskHandler struct {
	server    *Server
	measuring singleflight.Group // so that a stalled disk blocks only one goroutine
}

// ServeHTTP implements http.Handler.
func (h *diskHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !isSet(r, "cluster") {
		writeJSON(w, http.StatusOK, h.ownUsage())
		return
	}
	st := h.server.node.Status()
	all := make([]diskUsage, len(st.Members))
	var group sync.WaitGroup
	for i, m := range st.Members {
		group.Go(func() {
			if m.ID == st.Self.ID {
				all[i] = h.ownUsage()
			} else if err := h.server.askMember(r.Context(), m.Member, "/v1/disk", &all[i]); err != nil {
				all[i] = diskUsage{ID: m.ID, Err: err.Error()}
			} else if all[i].ID != m.ID {
				all[i] = diskUsage{ID: m.ID, Err: "another node responds at " + m.ClientAddr}
			}
		})
	}
	group.Wait()
	writeJSON(w, http.StatusOK, all)
}

// ownUsage returns the disk usage of this member. It sets Err after diskTimeout.
func (h *diskHandler) ownUsage() diskUsage {
	select {
	case r := <-h.measuring.DoChan("", func() (any, error) { return h.server.diskUsage(), nil }):
		return r.Val.(diskUsage)
	case <-time.After(diskTimeout):
		return diskUsage{ID: h.server.node.Glance().Self, Err: "the disk does not respond"}
	}
}

// diskUsage measures the store and the file system of this member.
func (s *Server) diskUsage() diskUsage {
	d := diskUsage{ID: s.node.Glance().Self, Quota: max(s.cfg.Limits.QuotaBytes, 0)}
	d.Store, d.Used = s.store.Size()
	if u, err := fsys.OS.Usage(s.cfg.Node.DataDir); err == nil {
		d.Free, d.Total = u.Free, u.Total
	}
	return d
}
