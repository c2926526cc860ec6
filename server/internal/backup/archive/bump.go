package archive

import (
	"cmp"
	"context"
	"io"
	"math"
	"slices"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// BumpUnit is the granularity of revision bumps: a restore raises the store's revision by a multiple of it. It far
// exceeds the number of writes that a restore typically loses.
const BumpUnit = 1_000_000_000

// Bump returns how much to raise the revision when restoring from s, so that the new cluster starts well above every
// revision in s and in the other series given. The result is a multiple of [BumpUnit], so adding backups rarely changes
// it.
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

// MayBeginAt reports whether s may belong to a cluster that was restored at the given revision. A restored cluster
// starts out compacted at that revision, so MayBeginAt checks the compaction revision of the oldest full backup. It
// gives a false negative if the cluster compacted again before that backup. It returns true if s has no full backup.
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
