package maintenance

import (
	"context"
	"path/filepath"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// compactionMarkFile returns the path of the marker file that enables automatic compaction by default in a cluster that was
// created empty. The name includes the cluster ID, because a restore may reuse the directory for another cluster. The
// marker is a file rather than replicated state for compatibility with older releases.
func compactionMarkFile(dataDir string, id cluster.ClusterID) string {
	return filepath.Join(dataDir, "compacts-"+id.String())
}

// MarkCompacting creates a marker file in dataDir, which says that automatic compaction is on by default in this cluster.
func MarkCompacting(fs fsys.FS, dataDir string, id cluster.ClusterID) error {
	return fsys.WriteFile(fs, compactionMarkFile(dataDir, id), func(fsys.File) error { return nil })
}

// checkMark returns an error unless this member has the file that enables compaction by default; see [MarkCompacting].
func checkMark(m *service.Member) error {
	_, err := m.Files().Stat(compactionMarkFile(m.DataDir, m.Node.Status().ClusterID))
	return err
}

// awaitMark waits until this member has the marker file that enables compaction by default (see [MarkCompacting]). It polls the
// other data members, and creates the file if any of them has it. It returns false if ctx ends first.
func awaitMark(ctx context.Context, m *service.Member) bool {
	for pause := 100 * time.Millisecond; checkMark(m) != nil; pause = min(2*pause, time.Minute) {
		if m.Node.Ready(ctx) != nil || wait.Sleep(ctx, pause) != nil {
			return false
		}
		for _, other := range m.Node.Status().Members {
			asking, cancel := context.WithTimeout(ctx, m.RequestTimeout)
			_, err := m.Node.Ask(asking, other.ID, []byte{service.CompactionRequest})
			if err == nil && other.NodeRole.StoresData() {
				_ = MarkCompacting(m.Files(), m.DataDir, m.Node.Status().ClusterID) // the next round tries again
			}
			cancel()
		}
	}
	m.Log.Info("the cluster was founded with an initial retention, so it compacts its history")
	return true
}
