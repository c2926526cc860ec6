package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kvshared/etcdsnap"
	"github.com/musterhq/muster/internal/kvshared/storefs"
	"github.com/musterhq/muster/internal/storage/diskio"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv/internal/engine"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// Export is a copy of a store in etcd's bbolt format. With its SHA-256 appended, it is a
// snapshot that etcdutl and [Import] can restore.
type Export struct {
	Size int64 // in bytes

	from exportSource
}

// exportSource is where an [Export] reads from: a temporary file, or a stream.
type exportSource interface {
	io.Reader
	release() error
}

// Read implements [io.Reader].
func (e *Export) Read(b []byte) (int, error) { return e.from.Read(b) }

// Close releases the temporary file or the stream of the export.
func (e *Export) Close() error { return e.from.release() }

// exportedFile is an export in a temporary directory.
type exportedFile struct {
	fsys.File
	fs  fsys.FS
	dir string
}

func (f exportedFile) release() error { return errors.Join(f.Close(), f.fs.RemoveAll(f.dir)) }

// MkdirTemp creates a directory for temporary files in Options.TempDir. The caller must
// remove it.
//
// Deprecated: Only muster itself can use it: it serves the server's migration. Use [os.MkdirTemp].
func (s *Store) MkdirTemp() (string, error) {
	parent := s.opt.TempDir
	fs, holdsStore := storefs.Files(s.opt.FS)
	if parent == "" && (holdsStore || s.opt.FS == engine.OS) {
		parent = s.engine.Dir
	}
	return fsys.MkdirTemp(fs, parent, engine.TempPrefix+"tmp")
}

// Export copies everything that was applied before the call, without blocking
// writes. Concurrent calls run one after the other. From time to time it calls
// progress, which may be nil, with a percentage. The caller must close the Export.
//
// Export prefers a temporary file in Options.TempDir, which needs up to three times the size
// of all keys and values. If less than twice that is free, the copy is produced while it is
// read. That is slower, and ctx must then last until the Export is closed.
func (s *Store) Export(ctx context.Context, progress func(percent int)) (*Export, error) {
	select {
	case s.exporting <- struct{}{}:
		defer func() { <-s.exporting }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	e, err := s.exportToFile(ctx, progress)
	if diskio.IsFull(err) {
		return s.exportStream(ctx, exportWindowBytes)
	}
	return e, err
}

func (s *Store) exportToFile(ctx context.Context, progress func(percent int)) (_ *Export, err error) {
	fs, _ := storefs.Files(s.opt.FS)
	dir, err := s.MkdirTemp()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, fs.RemoveAll(dir))
		}
	}()
	path := filepath.Join(dir, "db")
	if err := s.export(ctx, fs, path, progress); err != nil {
		return nil, err
	}
	info, err := fs.Stat(path)
	if err != nil {
		return nil, err
	}
	file, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	return &Export{Size: info.Size(), from: exportedFile{file, fs, dir}}, nil
}

func (s *Store) export(ctx context.Context, fs fsys.FS, path string, progress func(percent int)) (err error) {
	w, err := etcdsnap.Create(fs, path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	var exported etcdsnap.State
	var total, size, added int64
	report := func(written int64) {
		if progress != nil {
			progress(int(min(100, 50*(added+written)/max(total, 1))))
		}
	}
	err = s.readSnapshot(func(sn *pebble.Snapshot, st *engine.State) error {
		if exported, err = exportState(sn, st); err != nil {
			return err
		}
		// The first pass only measures, so that an export that can't fit never fills the member's disk.
		err := eachVersion(ctx, sn, st.Current, st.Compacted, withEvents, func(c mvcc.Change) error {
			total, size = total+1, size+int64(len(c.Key)+len(c.Value))
			return nil
		})
		if err = cmp.Or(err, fsys.CheckSpace(fs, filepath.Dir(path), 2*etcdsnap.SpaceToWrite(total, size))); err != nil {
			return err
		}
		kv := &mvccpb.KeyValue{}
		return eachVersion(ctx, sn, st.Current, st.Compacted, withEvents, func(c mvcc.Change) error {
			if added++; added%256 == 0 {
				report(0)
			}
			return w.Add(exportChange(kv, &c))
		})
	})
	if err != nil {
		return err
	}
	return w.Finish(ctx, exported, report)
}

// exportChange converts the key change c to etcd's format without copying its key and value. The result uses kv.
func exportChange(kv *mvccpb.KeyValue, c *mvcc.Change) etcdsnap.Change {
	kv.Key, kv.Value, kv.ModRevision = c.Key, c.Value, c.Main
	kv.CreateRevision, kv.Version, kv.Lease = c.Create, c.Version, c.Lease
	return etcdsnap.Change{KeyValue: kv, Sub: c.Sub}
}

// exportState reads everything that an export contains except the keys, such as leases and users.
func exportState(r pebble.Reader, st *engine.State) (etcdsnap.State, error) {
	out := etcdsnap.State{Revision: st.Current, Compacted: st.Compacted}
	alarms, alarmErr := readAlarms(r)
	users, authErr := readAuth(r)
	quotas, quotaErr := readQuotas(r)
	leaseErr := eachLease(r, func(l Lease) { out.Leases = append(out.Leases, etcdsnap.Lease(l)) })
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
