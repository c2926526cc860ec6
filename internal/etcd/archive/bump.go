package archive

import (
	"context"
	"io"
	"math"
	"slices"

	"github.com/musterhq/muster/internal/etcd/target"
)

// Bump returns the number that a restore from s adds to the revision. The sum is far above every revision
// in s and in others. The number is a multiple of 10^9, so that it stays the same while the series grow.
func (s *Series) Bump(others ...*Series) int64 {
	const unit = 1_000_000_000
	oldest, newest := int64(math.MaxInt64), int64(0)
	for f := range s.files {
		oldest = min(oldest, f.Revision)
	}
	for _, series := range append([]*Series{s}, others...) {
		for f := range series.files {
			newest = max(newest, f.Revision)
		}
	}
	return ((max(newest-oldest, 0)+unit/2)/unit + 1) * unit
}

// Overtakes reports whether the revisions in s are so high that a restore from source needs more than the
// given bump to exceed them by far. The cluster of s was then probably restored from source. The files don't
// record where a cluster came from, so an unrelated cluster with high revisions counts too, unless its backups
// ended before those of source began.
func (s *Series) Overtakes(source *Series, bump int64) bool {
	later := func(f File) bool { return len(source.Fulls) > 0 && f.Time.After(source.Fulls[0].Time) }
	return source.Bump(s) > max(bump, source.Bump()) &&
		(slices.ContainsFunc(s.Fulls, later) || slices.ContainsFunc(s.Changes, later))
}

// MayBeginAt reports whether the cluster of s may have begun at the given revision after a restore.
// A restore marks its first revision as compacted, and the oldest full backup shows that mark unless the
// cluster had compacted again. While s has no full backup, the result is true.
func (s *Series) MayBeginAt(ctx context.Context, t target.Target, revision int64) (bool, error) {
	if len(s.Fulls) == 0 {
		return true, nil
	}
	// The checksum is not verified, because that would read the whole file.
	f := s.Fulls[0]
	r, err := t.Open(ctx, f.Name, max(f.Size-trailerLen, 0))
	if err != nil {
		return false, err
	}
	defer r.Close()
	trailer := make([]byte, trailerLen)
	if _, err := io.ReadFull(r, trailer); err != nil {
		return false, err
	}
	return decodeSummary(headerOf(f), trailer).Compacted == revision, nil
}
