package kv

import (
	"context"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/engine"
)

// Loss says what a store from [Stopped.Copy] lacks. It has these fields:
//
//	Keys          []LostKey  // the keys that are known to lack their newest version, sorted
//	Ranges        []KeyRange // further keys in these ranges may be missing, outdated, or back after a delete
//	HistoryBefore int64      // if not 0, the history is incomplete, and so was compacted at this revision
//	Leases        bool       // leases may be missing or outdated
//	Users         bool       // users, roles and whether authentication is enabled may be missing or outdated
//	Quotas        bool       // quotas may be missing or outdated
//	Alarms        bool       // alarms may be missing or outdated
//	Applied       bool       // the applied index is lost, so no further log entry may be applied
type Loss = engine.Loss

// LostKey is a key whose newest version is lost. It has these fields:
//
//	Key      []byte
//	Revision int64 // of the lost version
//	Kept     int64 // revision of the older version that the key has instead; 0: the key is missing
type LostKey = engine.LostKey

// KeyRange is the inclusive range of keys [First, Last]. A nil Last means no upper bound.
type KeyRange = engine.KeyRange

// Stopped is a store that is not open, or a snapshot of one. It may be damaged.
type Stopped struct {
	Applied uint64  // 0 if it is unknown because of damage
	Damage  []error // empty if it is intact

	fs   vfs.FS
	path string // of the database; "" if there is none
}

// InspectStopped verifies dir, which is the directory of a closed store or one that [Store.Checkpoint] has
// written. It changes nothing. A directory without a database is an empty store.
func InspectStopped(ctx context.Context, fs vfs.FS, dir string) (*Stopped, error) {
	e := engineOf(newTemporary(fs))
	s := &Stopped{fs: fs, path: e.FindDatabase(dir)}
	if s.path == "" {
		return s, nil
	}
	st, err := e.VerifyStopped(s.path, func(int) error { return ctx.Err() })
	switch {
	case err == nil:
		s.Applied = st.Applied
	case IsDamage(err):
		s.Damage = []error{err}
	default:
		return nil, err
	}
	return s, nil
}

// Exists reports whether the directory has a database.
func (s *Stopped) Exists() bool { return s.path != "" }

// Copy writes all intact data to the empty directory dir, which [Store.Open] can then open.
//
// A damaged store may have lost its applied index, so a caller that knows the index should set s.Applied first. Copy
// replaces s.Damage by a list of all damage that it finds.
func (s *Stopped) Copy(ctx context.Context, dir string) (loss Loss, err error) {
	e := engineOf(newTemporary(s.fs))
	if len(s.Damage) == 0 {
		return loss, e.CopyStopped(s.path, dir)
	}
	if err := e.CopyStopped("", dir); err != nil {
		return loss, err
	}
	err = e.WithDatabase(dir, engine.FirstDB, func(d *engine.Database) (err error) {
		var damage []error
		if loss, damage, err = engine.CopyIntact(ctx, e, s.path, s.Applied, d); len(damage) > 0 {
			s.Damage = damage
		}
		return err
	})
	return loss, err
}
