package etcdsnap

import (
	"encoding/json"

	bolt "go.etcd.io/bbolt"
)

// Note is what a restore needs to know besides the data. Both formats of snapshot files store it as JSON.
//
// Restored nodes found a cluster together only if their files are equal. So a note names neither the member that has
// saved the file, nor the time.
type Note struct {
	// Doubt describes what the data may lack, one line for each cause. It is empty for a good snapshot.
	Doubt []string `json:"doubt,omitempty"`
	// Safeguards is the encoding of a cluster.Safeguards, or empty if that is unknown.
	Safeguards json.RawMessage `json:"safeguards,omitempty"`
	// HadBackups is set if backups were on, and EncryptedBackups if their settings required encryption.
	HadBackups       bool `json:"had_backups,omitempty"`
	EncryptedBackups bool `json:"encrypted_backups,omitempty"`
}

// readNote reads the note, unless etcd or etcdutl has written to the file. etcd preserves the note's bucket, but the
// note then describes an earlier cluster.
func (f *File) readNote(tx *bolt.Tx) error {
	if !f.ByMuster {
		return nil
	}
	return each(tx, noteBucket, func(_, value []byte) error { return json.Unmarshal(value, &f.Note) })
}
