package snapshot

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// Note is what a snapshot file tells a restore besides the data. It is zero in a file that etcd has written.
type Note struct {
	// Doubt describes what the data may lack, one line for each cause. It is empty for a good snapshot.
	Doubt []string
	// Safeguards are those of the cluster, or nil if they are unknown.
	Safeguards *cluster.Safeguards
	// HadBackups is set if backups were on, and EncryptedBackups if their settings required encryption. A save sets
	// these fields by itself if the store has such backups.
	HadBackups, EncryptedBackups bool
}

// maxDoubt limits the lines of Note.Doubt in a file. A damaged store may lack many keys, and each has a line.
const maxDoubt = 100

// encode returns the note as a file stores it.
func (n Note) encode() (out etcdsnap.Note, err error) {
	out = etcdsnap.Note{Doubt: n.Doubt, HadBackups: n.HadBackups, EncryptedBackups: n.EncryptedBackups}
	if kept := maxDoubt - 1; len(n.Doubt) > maxDoubt {
		out.Doubt = append(n.Doubt[:kept:kept], fmt.Sprintf("the data of %d more losses", len(n.Doubt)-kept))
	}
	if n.Safeguards != nil {
		out.Safeguards, err = json.Marshal(n.Safeguards)
	}
	return out, err
}

// readNote sets f.Note. The file must have been scanned.
func (f *File) readNote(ctx context.Context) error {
	if f.Library != nil {
		f.Doubt, f.Safeguards = f.Library.Doubt, f.Library.Safeguards
		return nil
	}
	stored := f.digest.note
	if !f.digest.native {
		db, err := etcdsnap.Open(ctx, f.path)
		if err != nil {
			return err
		}
		stored = db.Note
	}
	f.Note = Note{Doubt: stored.Doubt, HadBackups: stored.HadBackups, EncryptedBackups: stored.EncryptedBackups}
	if len(stored.Safeguards) > 0 {
		if err := json.Unmarshal(stored.Safeguards, &f.Safeguards); err != nil {
			return etcdsnap.Damaged("the cluster's safeguards are invalid: %v", err)
		}
	}
	return nil
}
