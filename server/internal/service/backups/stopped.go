package backups

import (
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// Destination says where a cluster writes its backups, or where it last wrote them.
type Destination struct {
	Target target.Config
	Series string    // "" if backups were never set
	Since  time.Time // when the series began
	Shared bool      // all members see the same files
}

// DestinationOf returns the backup destination recorded in a member's journal state.
func DestinationOf(j *journal.State) (Destination, error) {
	r, err := decodeRecord(j.Record)
	return Destination{Target: r.Settings.Config, Series: r.Series, Since: r.Since, Shared: isShared(r.Markers)}, err
}
