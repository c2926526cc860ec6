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
// while the disk is full. Any other error stops the store, and a later step of the same job returns it; see
// blobState.checkWrite.
type blobWriter struct {
	vfs.File
	file    *engineFile // the file below the buffer
	rewrite bool        // the job rewrites another blob file, and writes no table
	err     error       // the first error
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
		_ = w.file.fs.Remove(w.file.name) // otherwise the next Open does
	}
	if w.rewrite {
		w.file.fs.d.blobs.outputOpen.Store(false)
	}
	return nil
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
		f.fs.d.blobs.hiddenInRewrite.CompareAndSwap(false, w.rewrite)
		f.fs.e.Fail(fmt.Errorf("background write failed: %w", err))
	}
}

// checkWrite returns the error that a blobWriter has hidden, if the named file or directory must no longer be written
// or synced. That keeps the incomplete blob file out of the manifest.
//
// A flush or a merge finishes its table after its blob file, and fails there. A rewrite fails when it syncs the
// directory, or else when it writes the manifest, which ends the process.
func (b *blobState) checkWrite(name string) error {
	if err := b.hidden.Load(); err != nil && (isTable(name) || b.hiddenInRewrite.Load()) {
		return *err
	}
	return nil
}
