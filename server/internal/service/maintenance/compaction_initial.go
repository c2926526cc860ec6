package maintenance

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/service"
)

// An initial retention applies only to a cluster that was created with it. The store records that fact; see
// kv.Store.HasInitialRetention.
//
// Release 0.6.0 keeps it in a marker file on each member instead, and skips the command that records it. So a member
// whose store lacks the record proposes it if it has such a file, or if another member knows the fact. The file stays,
// so that a downgrade doesn't stop the compaction.

// foundingNote returns the path of the file that a founder keeps until the store has the record, so that a crash in
// between doesn't lose the fact. The name includes the cluster ID, because a restore may reuse the directory.
func foundingNote(dataDir string, id cluster.ClusterID) string {
	return filepath.Join(dataDir, "initial-retention-"+id.String())
}

// NoteInitialRetention records in dataDir that this member has founded the cluster with an initial retention.
func NoteInitialRetention(fs fsys.FS, dataDir string, id cluster.ClusterID) error {
	return fsys.WriteFile(fs, foundingNote(dataDir, id), func(fsys.File) error { return nil })
}

// initialRetention finds out whether the cluster was created with an initial retention.
type initialRetention struct{ *service.Member }

// markerCounts reports whether the marker file of release 0.6.0 has an effect. That release doesn't compact a
// migrated cluster in spite of the file, and an upgrade must not begin to.
func (m initialRetention) markerCounts() bool { return m.Store.Migration().Phase == "" }

// knownHere reports whether this member's store or files say that the cluster was created with an initial retention.
func (m initialRetention) knownHere() bool {
	exists := func(path string) bool {
		_, err := m.Files().Stat(path)
		return err == nil
	}
	id := m.Node.Glance().ClusterID
	marker := filepath.Join(m.DataDir, "compacts-"+id.String())
	return m.Store.HasInitialRetention() || exists(foundingNote(m.DataDir, id)) || exists(marker) && m.markerCounts()
}

// answer handles a [service.CompactionRequest]. Its response is not empty, unlike that of release 0.6.0.
func (m initialRetention) answer(ctx context.Context, _ cluster.NodeID, _ []byte) ([]byte, error) {
	if err := m.Node.Ready(ctx); err != nil { // until then the store may not show a migration
		return nil, err
	}
	if !m.knownHere() {
		return nil, errors.New("the cluster was not created with an initial retention")
	}
	return []byte{1}, nil
}

// knownElsewhere reports whether another member says that the cluster was created with an initial retention.
func (m initialRetention) knownElsewhere(ctx context.Context) bool {
	st := m.Node.Status()
	for _, other := range st.Members {
		if other.ID == st.Self.ID {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, m.RequestTimeout)
		response, err := m.Node.Ask(asking, other.ID, []byte{service.CompactionRequest})
		cancel()
		if err == nil && (len(response) > 0 || m.markerCounts()) {
			return true
		}
	}
	return false
}

// await waits until the store records an initial retention, and proposes the record if the cluster was created with
// one. It returns false if ctx ends first. Unless this member is configured with an initial retention, it consults
// only its own files, and returns false if they say no.
func (m initialRetention) await(ctx context.Context, configured bool) bool {
	const longestPause = time.Minute
	if m.Node.Ready(ctx) != nil {
		return false
	}
	once := rate.Sometimes{First: 1}
	for pause := 100 * time.Millisecond; !m.Store.HasInitialRetention(); pause = min(2*pause, longestPause) {
		switch {
		case m.knownHere() || configured && m.knownElsewhere(ctx):
			if !m.Node.Status().AvoidWrites {
				_ = service.Propose(ctx, m.Node, m.RequestTimeout, kv.EncodeInitialRetention()) // the next round tries again
			}
		case !configured:
			return false
		case pause == longestPause:
			once.Do(func() {
				m.Log.Info("the cluster is not known to have been created with an initial retention, so it keeps its history; " +
					"auto-compaction-retention would compact it")
			})
		}
		if !m.Changes.Await(ctx, pause, m.Store.HasInitialRetention) {
			return false
		}
	}
	_ = m.Files().Remove(foundingNote(m.DataDir, m.Node.Glance().ClusterID)) // it may not exist, and does no harm
	return true
}
