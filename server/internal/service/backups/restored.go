package backups

import (
	"encoding/json"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clusterversion"
)

// Restored is what a restored cluster knows about the backups of the original cluster. It inherits no settings, or a
// cluster that is restored for a test would write to the original's target.
type Restored struct {
	// HadBackups makes the cluster report a problem until backups are set or switched off.
	HadBackups bool
	// KeyRequired makes the cluster take no backups until an operator sets a public key, or chooses plain text.
	KeyRequired bool
	// Parent is the name of the series that was restored, or "".
	Parent string
}

// Record returns the first backup record of the restored cluster, and the features that the cluster must require. Both
// are empty if r is the zero value.
//
// All restored nodes must agree on the record, so its encoding must never change. For that reason it is not encoded
// from a backupRecord, which gains fields.
func (r Restored) Record() (string, cluster.Features) {
	if r == (Restored{}) {
		return "", nil
	}
	var first struct {
		Settings struct {
			Recipients []string `json:"encrypt_to,omitempty"`
		} `json:"settings"`
		NotResumed bool   `json:"not_resumed,omitempty"`
		Parent     string `json:"parent,omitempty"`
	}
	first.NotResumed, first.Parent = r.HadBackups, r.Parent
	if r.KeyRequired {
		first.Settings.Recipients = []string{keyRequired}
	}
	encoded, _ := json.Marshal(first) // can't fail for these types
	return string(encoded), cluster.Features{clusterversion.Backups}
}
