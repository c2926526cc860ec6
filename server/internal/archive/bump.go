package archive

import (
	"cmp"
	"context"
	"io"
	"math"
	"slices"

	"github.com/musterhq/muster/server/internal/target"
)

// BumpUnit is the unit by which a restore raises the revision. It is far above the number of writes that a restore
// usually loses.
const BumpUnit = 1_000_000_000

// Bump returns the number that a restore from the backup series s adds to the store's revision, so that the restored
// cluster starts far above every revision in s and in others. The number is a multiple of [BumpUnit], so it rarely
// changes when new backups are added.
func (s *Series) Bump(others ...*Series) int64 {
	oldest, newest := int64(math.MaxInt64), int64(0)
	for f := range s.All {
		oldest = min(oldest, f.Revision)
	}
	for _, series := range append([]*Series{s}, others...) {
		for f := range series.All {
			newest = max(newest, f.Revision)
		}
	}
	return ((max(newest-oldest, 0)+BumpUnit/2)/BumpUnit + 1) * BumpUnit
}

// Overtakes reports whether a restore from source, with its revision raised by bump, could reuse revisions of the
// cluster that wrote s. Typically that cluster was itself restored from source. A bump below the default of
// [Series.Bump] is treated as the default.
//
// Backups don't record a cluster's origin, so an unrelated cluster with high revisions counts too, unless s ends before
// source begins.
func (s *Series) Overtakes(source *Series, bump int64) bool {
	later := func(f File) bool { return len(source.Fulls) > 0 && f.Time.After(source.Fulls[0].Time) }
	return source.Bump(s) > max(bump, source.Bump()) &&
		(slices.ContainsFunc(s.Fulls, later) || slices.ContainsFunc(s.Changes, later))
}

// MayBeginAt reports whether the cluster that wrote the backups s may have been created by a restore at the given
// revision. A restored cluster starts out compacted at its first revision, so MayBeginAt compares revision with the
// compaction revision of the oldest full backup. That misses a cluster that compacted again before this backup. If s
// has no full backup, the result is true.
func (s *Series) MayBeginAt(ctx context.Context, t target.Target, revision int64) (bool, error) {
	if len(s.Fulls) == 0 {
		return true, nil
	}
	// Read only the trailer of the oldest full backup. Don't verify the checksum, which would need the whole file.
	f := s.Fulls[0]
	trailer, err := target.Read(ctx, t, f.Name, max(f.Size-trailerLen, 0), trailerLen)
	if err != nil || len(trailer) < trailerLen {
		return false, cmp.Or(err, io.ErrUnexpectedEOF)
	}
	return decodeSummary(headerOf(f), trailer).Compacted == revision, nil
}
