package archive

import (
	"context"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// Predict returns the restore point at which [Extract] will probably end. It writes nothing, so a restore calls it first,
// to find out early if the point doesn't exist or a private key is missing.
//
// To be quick, Predict reads only the last two backup files. So it is wrong if an earlier file already has an entry
// after the requested time, or turns out to be damaged.
func Predict(ctx context.Context, t target.Target, s *Series, at Moment, opt ReadOptions) (Point, error) {
	x, err := prepare(ctx, t, s, at, opt)
	for ; err == nil; err = x.choose(ctx) {
		r, last := &replay{extraction: x, point: x.plan.full.Point()}, x.plan.changes
		if n := len(last); n > 2 {
			r.point, last = last[n-3].file.Point(), last[n-2:]
		}
		for i := 0; i < len(last) && err == nil && !r.passed; i++ {
			err = readFile(ctx, x.target, last[i].file, r.applyChanges)
		}
		if !x.skip(ctx, err) {
			return r.point, err
		}
	}
	return Point{}, err
}

// Verified is the result of [Verify].
type Verified struct {
	Extracted
	Hash kv.KeysHash `json:"-"`    // of the restored store
	Keys int64       `json:"keys"` // number of keys at the revision
}

// Verify tests the backups by restoring the given moment into dir and reading the result. When it restores exactly a
// full backup, it also checks the hash in that backup's summary. The directory must be empty, and the caller must
// remove it. Verify leaves 10% of the disk or 1 GiB free, whichever is less; if it can't, the error wraps ENOSPC.
//
// Like [Extract], it skips a damaged file if the restore can do without it; see Extracted.Skipped.
func Verify(
	ctx context.Context, t target.Target, s *Series, at Moment, dir string, opt ReadOptions,
) (out Verified, err error) {
	x, err := prepare(ctx, t, s, at, opt)
	if err != nil {
		return Verified{}, err
	}
	fs := fsys.FromContext(ctx)
	if usage, err := fs.Usage(dir); err == nil {
		x.reserve = int64(min(usage.Total/10, 1<<30))
	}
	if out.Extracted, err = x.run(ctx, dir); err != nil {
		return Verified{}, err
	}
	info, err := kv.InspectSnapshot(ctx, storefs.For(fs), dir)
	if err != nil {
		return Verified{}, err
	}
	if full := x.plan.full; out.Position == full.To && len(opt.Prefix) == 0 && info.Hash.Sum != x.summary.Hash {
		return Verified{}, damaged(full.Name, "the restored keys have the hash %d, but the cluster's was %d",
			info.Hash.Sum, x.summary.Hash)
	}
	out.Hash, out.Keys = info.Hash, info.Keys
	return out, nil
}
