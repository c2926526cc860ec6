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

// Overtakes reports whether the revisions in the backups s are so high that a cluster restored from the backups source
// could reuse them. bump is the number that the restore adds to the revision. The result is true if [Series.Bump],
// given s, exceeds both bump and the default.
//
// Such high revisions suggest that the cluster of s was itself restored from source. The files don't record where a
// cluster came from, so an unrelated cluster counts too, unless its backups ended before those of source began.
func (s *Series) Overtakes(source *Series, bump int64) bool {
	later := func(f File) bool { return len(source.Fulls) > 0 && f.Time.After(source.Fulls[0].Time) }
	return source.Bump(s) > max(bump, source.Bump()) &&
		(slices.ContainsFunc(s.Fulls, later) || slices.ContainsFunc(s.Changes, later))
}

// MayBeginAt reports whether the cluster that wrote the backups s may have been restored at the given revision. A
// restore marks its first revision as compacted, so the oldest full backup has that compaction revision unless the
// cluster had compacted again. If s has no full backup, the result is true.
func (s *Series) MayBeginAt(ctx context.Context, t target.Target, revision int64) (bool, error) {
	if len(s.Fulls) == 0 {
		return true, nil
	}
	// The checksum is not verified, because that would read the whole file.
	f := s.Fulls[0]
	trailer, err := target.Read(ctx, t, f.Name, max(f.Size-trailerLen, 0), trailerLen)
	if err != nil || len(trailer) < trailerLen {
		return false, cmp.Or(err, io.ErrUnexpectedEOF)
	}
	return decodeSummary(headerOf(f), trailer).Compacted == revision, nil
}
