package kv

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/snapshotv1"
)

// NativeOptions configures [Store.ExportNative]. The zero value is valid.
type NativeOptions struct {
	// KeepCompacted leaves compacted values in the copy, which avoids rewriting SSTables. A restored store won't serve
	// those values, but anyone who has the copy can read them.
	KeepCompacted bool
	Progress      func(percent int) // called from time to time; may be nil
	Note          etcdsnap.Note     // see [Store.Export]
}

// ExportNative is like [Store.Export], but the copy consists of the store's verified tables, so only muster can
// restore it. Tables that contain compacted values are first rewritten in the store's directory, which needs twice
// their size in free space; otherwise the error wraps ENOSPC. The disk space of the exported tables is not freed until
// the result is closed.
func (s *Store) ExportNative(ctx context.Context, opt NativeOptions) (*Export, error) {
	if err := s.exporting.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.exporting.Release(1)
	if opt.Progress == nil {
		opt.Progress = func(int) {}
	}
	e, dir := &Export{}, engineOf(s).Path(fmt.Sprint(engine.TempPrefix, s.tempDirs.Add(1)))
	var files *snapshotv1.Image
	err := engineOf(s).Use(func(d *engine.Database) error {
		st, err := engineOf(s).CleanCopy(ctx, d, dir, opt.KeepCompacted, opt.Progress)
		if err != nil {
			return err
		}
		header := snapshotv1.Header{Applied: st.Applied, Revision: st.Current, Compacted: st.Compacted}
		header.Note = noteBackups(s, opt.Note)
		if files, err = snapshotv1.Open(s.opt.FS, dir, header); err == nil {
			e.Size, err = files.Size()
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(err, s.opt.FS.RemoveAll(dir))
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r, w := io.Pipe()
	e.Revision, e.pipe, e.cancel, e.done = files.Revision, r, cancel, make(chan struct{})
	e.remove = func() error { return s.opt.FS.RemoveAll(dir) }
	go func() {
		w.CloseWithError(files.Write(ctx, w))
		close(e.done)
	}()
	return e, nil
}
