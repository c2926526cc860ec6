package engine

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"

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
	maxGarbage = 0.3

	// After a purge, blob files are also rewritten until their garbage is at most 1/garbageShare of their size, but
	// only as long as each rewrite frees at least 1/minRewriteGain of its file. Under random overwrites, each
	// value is then written about three times.
	garbageShare   = 32
	minRewriteGain = 3
)

// blobState is the state of a database's value separation.
type blobState struct {
	existed    bool         // the database had blob files when it was opened
	reclaiming atomic.Int32 // number of running calls of Engine.RewriteBlobs
	rewrite    rewriteState

	intoLastLevel atomic.Bool             // the latest merge that has begun writes to the last level
	afterPurge    atomic.Pointer[float64] // if not nil, the share of garbage to use instead of maxGarbage; see Engine.startBlobRewrites

	hidden  atomic.Pointer[error] // see blobWriter
	objects objstorage.Provider   // Pebble's list of files; set before the first merge, which may precede Database.DB
}

// separates reports whether d's tables may refer to blob files.
func (e *Engine) separates(d *Database) bool {
	return d.blobs.existed || e.Separate.Load() && d.Index.hasLargeValue()
}

// separation returns the policy for d's next flush or merge.
func (e *Engine) separation(d *Database) pebble.ValueSeparationPolicy {
	p := pebble.ValueSeparationPolicy{
		Enabled:     e.separates(d),
		MinimumSize: SeparatedValue,
		// The depth is the number of overlapping blob files that a scan must keep open. A merge that would exceed the
		// limit writes the values again, in the order of their keys.
		MaxBlobReferenceDepth: cmp.Or(e.BlobDepth, descriptors.Process.CopyTables()*3/4),
		TargetGarbageRatio:    maxGarbage,
		RewriteMinimumAge:     math.MinInt64, // the age is negative if the clock of the file's writer was ahead
	}
	if !e.Separate.Load() {
		// Put no further value in a blob file. If Enabled were false instead, each merge would also copy the values of
		// existing blob files into its tables, even on a disk that is nearly full.
		p.MinimumSize = math.MaxInt32
	}
	// Writing the values again needs time and space. Engine.mergeAll would do it once for each level.
	passingThrough := d.scheduler.fullMerges.Load() > 0 && !d.blobs.intoLastLevel.Load()
	if e.compactionLacksSpace() || d.load.hurried.Load() > 0 || passingThrough {
		p.MaxBlobReferenceDepth = math.MaxInt32
	}
	if d.blobs.reclaiming.Load() > 0 {
		p.TargetGarbageRatio = 0
	} else if target := d.blobs.afterPurge.Load(); target != nil {
		p.TargetGarbageRatio = *target
	}
	return p
}

// startBlobRewrites makes Pebble rewrite the blob files that have much garbage, and doesn't wait for that. Pebble
// starts with the file that has the most, and Engine.rewriteEnded stops it once a rewrite frees little.
func (e *Engine) startBlobRewrites(d *Database) error {
	// Compare the garbage before compression with the size on disk, because garbage may compress worse than the rest.
	b := d.Metrics().BlobFiles
	if e.Purge.KeepGarbage || b.ValueSize-b.ReferencedValueSize <= b.LiveSize/garbageShare {
		return nil
	}
	d.blobs.afterPurge.Store(new(min(float64(b.LiveSize)/float64(b.ValueSize), 1) / garbageShare))
	return e.FlushPaced(d) // Pebble looks for work after each flush
}

// RewriteBlobs frees the space of all garbage in d's blob files. It rewrites one file at a time.
func (e *Engine) RewriteBlobs(ctx context.Context, d *Database) error {
	d.blobs.reclaiming.Add(1)
	defer d.blobs.reclaiming.Add(-1)
	m, earlier := d.Metrics(), d.blobs.rewrite.failure.Load()
	if Garbage(m) == 0 {
		return nil
	}
	// Stop after one rewrite for each file, because further compactions may keep adding garbage.
	enough := m.Compact.BlobFileRewriteCount + int64(m.BlobFiles.LiveCount)
	err := e.Flush(d) // Pebble looks for work after each flush
	for ; err == nil && Garbage(m) > 0 && m.Compact.BlobFileRewriteCount <= enough; m = d.Metrics() {
		err = errors.Join(wait.Sleep(ctx, 10*time.Millisecond), e.Failure())
		if failure := d.blobs.rewrite.failure.Load(); failure != earlier {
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
