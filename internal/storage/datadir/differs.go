package datadir

import "github.com/musterhq/muster/cluster"

// Differs is the content of the file "differs". It records whether the last comparison found that this member's state
// differs from the majority's, so that neither a restart nor a recovery makes the member serve that state by mistake.
type Differs struct {
	// The record is valid only while these two fields stay the same. Re-forming the cluster from this member changes
	// the generation, and makes this member's state the correct one.
	Self       cluster.NodeID `json:"self"`
	Generation uint64         `json:"generation"`

	Differs bool `json:"differs"`

	// These fields are those of compare.Evidence.
	Index uint64 `json:"index,omitzero"`
	Keys  bool   `json:"keys,omitzero"`
	State bool   `json:"state,omitzero"`
}

// LoadDiffers returns what SaveDiffers has recorded for the member self in the given generation, or the zero value. If
// the file is unreadable, the member counts as differing, because only a member that has differed has the file.
func (d *Dir) LoadDiffers(self cluster.NodeID, generation uint64) (r Differs, err error) {
	if _, err := d.loadDocument(differsFile, &r); err != nil {
		return Differs{Differs: true}, err
	} else if !r.Differs || r.Self != self || r.Generation != generation {
		return Differs{}, nil
	}
	return r, nil
}

// SaveDiffers durably replaces the record. The file is optional, so errors are handled as in [Dir.SaveHashes].
func (d *Dir) SaveDiffers(r Differs) error { return d.saveOptional(differsFile, r) }
