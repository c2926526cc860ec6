package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Export is a reader of a snapshot file, without the SHA-256 that the caller must append. [Store.Export] returns one
// in etcd's bbolt format, which etcdutl and [Import] can restore. [Store.ExportNative] returns one in muster's native
// format.
type Export struct {
	Size     int64 // in bytes
	Revision int64 // of the last write in the copy

	pipe   *io.PipeReader // from the goroutine that writes the export
	cancel context.CancelFunc
	done   chan struct{} // closed when the goroutine ends
	remove func() error  // deletes the temporary files
}

// Read implements [io.Reader].
func (e *Export) Read(b []byte) (int, error) { return e.pipe.Read(b) }

// Close ends the export, and deletes its temporary file.
func (e *Export) Close() error {
	e.cancel()
	_ = e.pipe.Close() // closing a pipe never fails
	<-e.done
	return e.remove()
}

// MkdirTemp creates a directory for temporary files in Options.TempDir. The caller must
// remove it.
func (s *Store) MkdirTemp() (string, error) {
	parent := s.opt.TempDir
	fs, holdsStore := storefs.Files(s.opt.FS)
	if parent == "" && (holdsStore || s.opt.FS == engine.OS) {
		parent = engineOf(s).Dir
	}
	return fsys.MkdirTemp(fs, parent, engine.TempPrefix+"tmp")
}

// Export copies everything that was applied before the call, without blocking
// writes. Concurrent calls run one after the other. From time to time it calls
// progress, which may be nil, with a percentage. The caller must close the Export.
//
// If Options.TempDir has room for three times the size of all keys and values, Export sorts them in a file there.
// Otherwise it sorts only the keys, and fetches each value from the store when the caller reads the result. That is
// slower, and ctx must then stay valid until the caller has closed the result.
//
// The copy contains the note, for the restore. Export adds to it whether the store has backups, and whether they are
// encrypted.
func (s *Store) Export(ctx context.Context, note etcdsnap.Note, progress func(percent int)) (*Export, error) {
	if err := s.exporting.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.exporting.Release(1)
	versions := &bulk.Versions{Scratch: bulk.Scratch{FileBytes: 32 << 20}, MemoryBytes: 64 << 20, Progress: progress}
	versions.Scratch.FS, _ = storefs.Files(s.opt.FS)
	if dir, err := s.MkdirTemp(); err == nil {
		versions.Scratch.Dir = dir
	} else if !fsys.IsFull(err) {
		return nil, err
	}
	return startExport(ctx, s, versions, noteBackups(s, note))
}

// noteBackups returns note with the store's backup settings added.
func noteBackups(s *Store, note etcdsnap.Note) etcdsnap.Note {
	backups := s.Journal().State()
	note.HadBackups = note.HadBackups || backups.ExpectsBackups()
	note.EncryptedBackups = note.EncryptedBackups || backups.Encrypts()
	return note
}

// startExport starts the goroutine that writes an export, and waits until the export's size is known. Closing the
// export also calls versions.Close.
func startExport(ctx context.Context, s *Store, versions *bulk.Versions, note etcdsnap.Note) (*Export, error) {
	ctx, cancel := context.WithCancel(ctx)
	r, w := io.Pipe()
	e := &Export{pipe: r, cancel: cancel, done: make(chan struct{}), remove: versions.Close}
	prepared := make(chan error, 2) // only the first value is read
	go func() {
		err := writeExport(ctx, s, w, versions, note, func(size, revision int64) {
			e.Size, e.Revision = size, revision
			prepared <- nil
		})
		w.CloseWithError(err)
		prepared <- err
		close(e.done)
	}()
	if err := <-prepared; err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return e, nil
}

// writeExport writes the store to out in etcd's format, after passing the export's size and revision to the callback.
func writeExport(
	ctx context.Context, s *Store, out *io.PipeWriter, versions *bulk.Versions, note etcdsnap.Note,
	prepared func(size, revision int64),
) error {
	var w *etcdsnap.Writer
	var revision int64
	write := func(ctx context.Context) error {
		// Unblock a pending write when ctx ends. Otherwise a stalled reader would keep the store from closing.
		defer context.AfterFunc(ctx, func() { out.CloseWithError(ctx.Err()) })()
		prepared(w.Size(), revision)
		return w.Write(out, versions.Records(ctx, mvcc.WithValues))
	}
	err := withSnapshot(s, func(_ *engine.Database, sn pebble.Reader, st *engine.State) error {
		revision = st.Current
		exported, err := exportState(sn, st)
		if err != nil {
			return err
		}
		exported.Note = note
		if err := versions.Sort(sn, func(visit func(mvcc.Change) error) error {
			return scanVersions(ctx, sn, st.Current, st.Compacted, func(c mvcc.Change, _ bool) error { return visit(c) })
		}); err != nil {
			return err
		}
		if w, err = etcdsnap.NewWriter(exported, versions.Records(ctx, mvcc.KeysOnly)); err != nil || versions.Copied() {
			return err
		}
		return write(ctx)
	})
	if err != nil || !versions.Copied() {
		return err
	}
	return write(context.WithoutCancel(ctx)) // Pebble's snapshot is closed, so a slow reader does no harm
}

// exportState reads everything that an export contains except the keys, such as leases and users.
func exportState(r pebble.Reader, st *engine.State) (etcdsnap.State, error) {
	out := etcdsnap.State{Revision: st.Current, Compacted: st.Compacted}
	alarms, alarmErr := readAlarms(r)
	users, authErr := readAuth(r)
	quotas, quotaErr := readQuotas(r)
	leaseErr := eachLease(r, func(l Lease) { out.Leases = append(out.Leases, l) })
	if err := cmp.Or(alarmErr, authErr, quotaErr, leaseErr); err != nil {
		return out, fmt.Errorf("read revision %d: %w", st.Current, err)
	}
	out.Alarms, out.Auth = alarms, exportAuth(users)
	for _, q := range quotas {
		out.Quotas = append(out.Quotas, q.Quota)
	}
	return out, nil
}

func exportAuth(users *Auth) etcdsnap.Auth {
	out := etcdsnap.Auth{Enabled: users.Enabled(), Revision: users.Revision()}
	for _, name := range users.Users() {
		u, _ := users.User(name)
		out.Users = append(out.Users, u)
	}
	for _, name := range users.Roles() {
		r, _ := users.Role(name)
		out.Roles = append(out.Roles, r)
	}
	return out
}
