package compaction

import (
	"context"
	"path/filepath"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// markFile is an empty file in the data directory. It says that the cluster was founded without data, and with an
// initial retention. It is not replicated state, so that members of earlier releases can serve in such a cluster.
const markFile = "compacts"

// Mark records in a data directory that its cluster was founded with an initial retention.
func Mark(fs fsys.FS, dataDir string) error {
	return fsys.WriteFile(fs, filepath.Join(dataDir, markFile), func(fsys.File) error { return nil })
}

// checkMark returns an error unless this member has the mark.
func checkMark(m *service.Member) error {
	_, err := m.Files().Stat(filepath.Join(m.DataDir, markFile))
	return err
}

// awaitMark waits until this member has the mark, which it copies from any other member that is no witness.
// It returns false if ctx ends first.
func awaitMark(ctx context.Context, m *service.Member) bool {
	for pause := 100 * time.Millisecond; checkMark(m) != nil; pause = min(2*pause, time.Minute) {
		if m.Node.Ready(ctx) != nil || wait.Sleep(ctx, pause) != nil {
			return false
		}
		for _, other := range m.Node.Status().Members {
			asking, cancel := context.WithTimeout(ctx, m.RequestTimeout)
			if _, err := m.Node.Ask(asking, other.ID, []byte{service.CompactionRequest}); err == nil && other.NodeRole != cluster.Witness {
				_ = Mark(m.Files(), m.DataDir) // the next round tries again
			}
			cancel()
		}
	}
	m.Log.Info("the cluster was founded with an initial retention, so it compacts its history")
	return true
}
