package engine

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// blobWriter is a blob file that Pebble writes. It makes up for two faults of Pebble 2.1.
//
// Pebble doesn't delete a blob file that it has failed to write, so Close does.
//
// Pebble also panics if the write of the footer, the sync or Close returns an error. These operations therefore wait
// while the disk is full. Any other error stops the store, and all later syncs of the directory return it. Each job
// syncs the directory before it adds its files to the manifest, so the manifest never lists an incomplete blob file.
type blobWriter struct {
	vfs.File
	file *engineFile // the file below the buffer
	err  error       // the first error
}

// Write implements vfs.File.
func (w *blobWriter) Write(b []byte) (int, error) {
	write := func() error {
		_, err := w.File.Write(b)
		return err
	}
	if bytes.HasSuffix(b, blobMagic) || bytes.HasSuffix(blobMagic, b) { // b may be the end of the footer
		w.hideError(write)
		return len(b), nil
	}
	if w.err == nil {
		w.err = write()
	}
	if w.err != nil {
		return 0, w.err
	}
	return len(b), nil
}

// Sync implements vfs.File.
func (w *blobWriter) Sync() error {
	w.hideError(w.File.Sync)
	return nil
}

// SyncData implements vfs.File.
func (w *blobWriter) SyncData() error {
	w.hideError(w.File.SyncData)
	return nil
}

// SyncTo implements vfs.File. Pebble may call it as a part of any write.
func (w *blobWriter) SyncTo(length int64) (full bool, _ error) {
	w.hideError(func() (err error) {
		full, err = w.File.SyncTo(length)
		return err
	})
	return full, nil
}

// Close implements vfs.File.
func (w *blobWriter) Close() error {
	_ = w.File.Close() // Pebble has synced the file, or doesn't need it
	if w.err != nil {
		w.remove()
	}
	w.file.fs.d.blobs.rewrite.output.CompareAndSwap(w, nil)
	return nil
}

// remove deletes the file; if that fails, the next Open does. It goes through Pebble's list of files, because Pebble
// skips the sync of the directory unless that list has changed since another job's sync.
func (w *blobWriter) remove() {
	objects := w.file.fs.d.blobs.objects
	for _, o := range objects.List() {
		if objects.Path(o) == w.file.name {
			_ = objects.Remove(o.FileType, o.DiskFileNum)
		}
	}
}

// hideError runs an operation whose error must not be returned to Pebble, unless an earlier one has failed.
func (w *blobWriter) hideError(operation func() error) {
	if w.err != nil {
		return
	}
	f := w.file
	defer func(fail bool) { f.failWhenFull = fail }(f.failWhenFull)
	f.failWhenFull = false
	if err := operation(); err != nil {
		w.err = err
		f.fs.d.blobs.hidden.Store(&err)
		f.fs.e.Fail(fmt.Errorf("background write failed: %w", err))
	}
}
