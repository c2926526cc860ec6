package engine

import (
	"bytes"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble 2.1 panics if a read fails while it copies the values of a blob file to a new one. So the input of such a
// rewrite is read and verified before the output is created, and Pebble then reads the input from memory.

// rewriteState describes the current rewrite of a blob file. Pebble runs one at a time.
type rewriteState struct {
	name    atomic.Pointer[string]       // of the latest input
	input   atomic.Pointer[rewriteInput] // nil between two rewrites
	output  atomic.Pointer[blobWriter]   // nil unless the new file is open
	failure atomic.Pointer[error]        // of the latest rewrite that has failed
}

// rewriteInput is the verified blob file that Pebble rewrites.
type rewriteInput struct {
	path    string
	content []byte
}

// loadRewriteInput reads and verifies the blob file that Pebble is about to rewrite.
func (e *Engine) loadRewriteInput(d *Database) error {
	path := e.Path(d.name, *d.blobs.rewrite.name.Load())
	content, err := readFile(e.FS, path)
	if err != nil {
		return readError(path, err)
	}
	inMemory := Engine{Options: Options{FS: oneFileFS{content: content}}}
	if err := inMemory.verifyBlobFile(path, d.paceReads(unlimited)); err != nil {
		return err
	}
	d.blobs.rewrite.input.Store(&rewriteInput{path, content})
	return nil
}

// rewriteEnded handles the result of the rewrite of a blob file, which Pebble doesn't report as a background error.
func (e *Engine) rewriteEnded(d *Database, result pebble.BlobFileRewriteInfo) {
	d.blobs.rewrite.input.Store(nil)
	err := result.Err
	if err == nil && result.Output.Size > result.Input.Size-result.Input.Size/minRewriteGain {
		d.blobs.afterPurge.Store(nil) // this file had the most garbage, so rewriting the others would free even less
	}
	if err == nil || errors.Is(err, pebble.ErrCancelledCompaction) {
		return
	}
	if w := d.blobs.rewrite.output.Load(); w != nil { // Pebble could not open the input, or read a table
		w.err = err
		closeQuietly(w)
	}
	err = fmt.Errorf("rewrite %s: %w", *d.blobs.rewrite.name.Load(), err)
	e.backgroundError(err)
	d.blobs.rewrite.failure.Store(&err)
}

// oneFileFS is a file system that can only open files, all of which have the same content.
type oneFileFS struct {
	vfs.FS
	content []byte
}

// Open implements vfs.FS.
func (fs oneFileFS) Open(string, ...vfs.OpenOption) (vfs.File, error) {
	return vfs.NewMemFile(fs.content), nil
}

// rewritableFile is a blob file that Pebble has opened. It is read from memory while it is being rewritten.
type rewritableFile struct {
	vfs.File
	path    string
	rewrite *rewriteState
}

// ReadAt implements vfs.File.
func (f rewritableFile) ReadAt(b []byte, off int64) (int, error) {
	if input := f.rewrite.input.Load(); input != nil && input.path == f.path {
		return bytes.NewReader(input.content).ReadAt(b, off)
	}
	return f.File.ReadAt(b, off)
}
