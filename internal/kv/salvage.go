package kv

import (
	"context"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/engine"
)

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

// Copy writes all intact data to the empty directory dir, which [Store.Open] can then open.
//
// A damaged store may have lost its applied index, so a caller that knows the index should set s.Applied first. Copy
// replaces s.Damage by a list of all damage that it finds.
func (s *Stopped) Copy(ctx context.Context, dir string) (loss engine.Loss, err error) {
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
