package statefulset

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
)

// recordInterval is the time between two checks that the Kubernetes Secret still has the cluster ID and the tokens.
// They are lost if a deployment tool replaces the Secret by its empty manifest.
const recordInterval = time.Minute

// ErrRestart means that the node must be started again with new settings.
var ErrRestart = errors.New("the settings in Kubernetes have changed")

// Member is the running node.
type Member interface {
	Status() *cluster.Status
	Transfer(ctx context.Context, to cluster.NodeID) error
	Remove(ctx context.Context, id cluster.NodeID) error
	RemoveBelowFloor(ctx context.Context, id cluster.NodeID) error
}

// Run records the cluster ID in the pods' shared Kubernetes Secret. While m is the leader, Run also removes members
// whose pods have left the StatefulSet. s holds m's startup settings. Run returns nil when ctx ends, [ErrRestart] if
// the settings change before m is in a cluster, and [muster.ErrData] if m is in the wrong cluster.
func (p *Pod) Run(ctx context.Context, m Member, s Settings) error {
	var recorded, warned time.Time
	for ; ctx.Err() == nil; _ = wait.Sleep(ctx, pollInterval) {
		var err error
		switch st := m.Status(); {
		case st.ClusterID.IsZero():
			var now Settings
			if now, err = p.readSettings(ctx); err == nil && now != s && m.Status().ClusterID.IsZero() {
				return ErrRestart
			}
		case s.clusterID != "" && s.clusterID != st.ClusterID.String():
			return fmt.Errorf("%w: the volume belongs to cluster %s, but the Secret %s names cluster %s; delete the volume, "+
				"or delete the key %s of the Secret if the volume is right",
				muster.ErrData, st.ClusterID, p.secretName(), s.clusterID, clusterIDKey)
		case st.Leader != 0:
			if time.Since(recorded) >= recordInterval {
				if _, err = p.fillSecret(ctx, st.ClusterID.String(), s); err == nil {
					recorded = time.Now()
				}
				err = errors.Join(err, os.RemoveAll(p.asideDir(st.ClusterID, st.Generation))) // see SetDataAside
			}
			err = errors.Join(err, p.shrink(ctx, m))
		}
		if err != nil && ctx.Err() == nil && time.Since(warned) >= 30*time.Second {
			p.log.Warn("can't follow the StatefulSet; retrying", "err", err)
			warned = time.Now()
		}
	}
	return nil
}
