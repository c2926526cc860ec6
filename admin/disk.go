package admin

import (
	"context"
	"net/http"
	"time"

	"github.com/musterhq/muster/cluster"
)

// diskTimeout is how long a request waits for the disk usage to be measured. It is below the default of
// Config.PeerTimeout.
const diskTimeout = 800 * time.Millisecond

// DiskUsage is the response to GET /v1/disk. It is not part of the status, because measuring can block
// while a disk stalls.
type DiskUsage struct {
	ID    cluster.NodeID `json:"id"`
	Store int64          `json:"store_bytes"`
	Used  int64          `json:"store_used_bytes"` // the part of Store that counts for the quota
	Quota int64          `json:"quota_bytes"`      // 0: no quota
	Free  int64          `json:"free_bytes"`       // of the file system
	Total int64          `json:"total_bytes"`      // of the file system; 0: unknown
	Err   string         `json:"err,omitempty"`    // why the figures are missing
}

// Disks returns the disk usage of all members.
func (c *Client) Disks(ctx context.Context) ([]DiskUsage, error) {
	return Get[[]DiskUsage](ctx, c, "/v1/disk?cluster=1")
}

func (h *Handler) disk(ctx context.Context, r *http.Request) (any, error) {
	if !isSet(r, "cluster") {
		return h.ownDisk(), nil
	}
	st := h.node.Status()
	all, errs := askAll(ctx, h, st, "/v1/disk", h.ownDisk)
	for i, err := range errs {
		if err != nil {
			all[i] = DiskUsage{ID: st.Members[i].ID, Err: err.Error()}
		}
	}
	return all, nil
}

func (h *Handler) ownDisk() (d DiskUsage) {
	if h.cfg.Disk != nil {
		var ok bool
		if d, ok = h.measuring.Do(diskTimeout, h.cfg.Disk); !ok {
			d.Err = "the disk does not respond"
		}
	}
	d.ID = h.node.Status().Self.ID
	return d
}
