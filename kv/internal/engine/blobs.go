package engine

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/wait"
)

// This file configures Pebble's value separation. A flush writes the large values to blob files, and the tables refer
// to them, so a merge rewrites only keys. The values of deleted versions remain as garbage until Pebble rewrites their
// blob file.

const (
	// SeparatedValue is the size in bytes from which a value is stored in a blob file.
	SeparatedValue = 1 << 10

	// maxGarbage is the share of garbage in all blob files above which Pebble rewrites the file that has the most.
	// Under random overwrites, each value is then written about twice.
	maxGarbage = 0.3
)

// blobState is the state of a database's value separation.
type blobState struct {
	existed    bool         // the database had blob files when it was opened
	reclaiming atomic.Int32 // number of running calls of Engine.RewriteBlobs

	// Pebble rewrites one blob file at a time.
	rewriting  atomic.Pointer[string] // name of the input of the latest rewrite
	outputOpen atomic.Bool            // Pebble has not closed the output of that rewrite
	failure    atomic.Pointer[error]  // of the latest rewrite that has failed

	hidden          atomic.Pointer[error] // see blobWriter
	hiddenInRewrite atomic.Bool
}

// separates reports whether d writes its large values to blob files.
func (e *Engine) separates(d *Database) bool {
	return d.blobs.existed || e.Separate.Load() && d.Index.HasLargeValue()
}

// separation returns the policy for d's next flush or merge.
func (e *Engine) separation(d *Database) pebble.ValueSeparationPolicy {
	p := pebble.ValueSeparationPolicy{
		Enabled:     e.separates(d),
		MinimumSize: SeparatedValue,
		// A scan takes its values from so many blob files in turn, which must all stay open. Beyond that number, a
		// merge writes the values again, in the order of their keys.
		MaxBlobReferenceDepth: max(descriptors.Process.CopyTables()*3/4, 1),
		TargetGarbageRatio:    maxGarbage,
	}
	if e.compactionLacksSpace() || d.load.hurried.Load() > 0 { // writing the values again needs time and space
		p.MaxBlobReferenceDepth = math.MaxInt32
	}
	if d.blobs.reclaiming.Load() > 0 {
		p.TargetGarbageRatio = 0
	}
	return p
}

// RewriteBlobs frees the space of the garbage in d's blob files. It rewrites one file at a time.
func (e *Engine) RewriteBlobs(ctx context.Context, d *Database) error {
	d.blobs.reclaiming.Add(1)
	defer d.blobs.reclaiming.Add(-1)
	m, earlier := d.Metrics(), d.blobs.failure.Load()
	if Garbage(m) == 0 {
		return nil
	}
	// Stop after one rewrite for each file, because further compactions may keep adding garbage.
	enough := m.Compact.BlobFileRewriteCount + int64(m.BlobFiles.LiveCount)
	err := e.Flush(d) // Pebble looks for work after each flush
	for ; err == nil && Garbage(m) > 0 && m.Compact.BlobFileRewriteCount <= enough; m = d.Metrics() {
		err = errors.Join(wait.Sleep(ctx, 10*time.Millisecond), e.Failure())
		if failure := d.blobs.failure.Load(); failure != earlier {
			return *failure
		}
	}
	return err
}

// Garbage estimates how many bytes of the blob files belong to deleted values. It is 0 only if none do.
func Garbage(m *pebble.Metrics) int64 {
	b := &m.BlobFiles
	if b.ReferencedValueSize >= b.ValueSize {
		return 0
	}
	return int64(math.Ceil(float64(b.LiveSize) * float64(b.ValueSize-b.ReferencedValueSize) / float64(b.ValueSize)))
}

// Metrics returns Pebble's metrics. It corrects those of local blob files, which in Pebble 2.1 omit the files that
// existed when the database was opened.
func (d *Database) Metrics() *pebble.Metrics {
	m := d.DB.Metrics()
	m.BlobFiles.Local.LiveCount, m.BlobFiles.Local.LiveSize = m.BlobFiles.LiveCount, m.BlobFiles.LiveSize
	return m
}

// checkRewrite verifies the blob file that Pebble is about to rewrite. Pebble 2.1 doesn't clean up after a read error
// in the middle of a rewrite: it leaves both files open, and panics when it deletes the input.
func (e *Engine) checkRewrite(d *Database) error {
	err := e.verifyFile(e.Path(d.name, *d.blobs.rewriting.Load()), d.paceReads(unlimited))
	if IsDamage(err) {
		e.Fail(err)
	}
	return err
}

// rewriteEnded handles the result of the rewrite of a blob file, which Pebble doesn't report as a background error.
func (e *Engine) rewriteEnded(d *Database, files *pebble.FileCache, err error) {
	if err == nil || errors.Is(err, pebble.ErrCancelledCompaction) {
		return
	}
	err = fmt.Errorf("rewrite %s: %w", *d.blobs.rewriting.Load(), err)
	d.blobs.failure.Store(&err)
	e.backgroundError(err)
	if d.blobs.outputOpen.Load() { // a read has failed in spite of checkRewrite
		e.Fail(err)
		files.Ref() // closing the cache would panic
	}
}
