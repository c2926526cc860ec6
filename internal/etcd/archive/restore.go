package archive

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/etcd/storefs"
	"github.com/musterhq/muster/internal/etcd/target"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv"
)

// RestoreOptions configures [Restore].
type RestoreOptions struct {
	ReadOptions
	Node          muster.RestoreOptions // Restore sets its Source
	BumpRevision  int64                 // see kv.FoundingOptions and Series.Bump
	MarkCompacted bool

	// BeforeWrite, if not nil, is called after the moment has been found, and before the data directory
	// is changed.
	BeforeWrite func() error
}

// Restore creates dir as the data directory of a new cluster with the state at a moment.
// After an error it can be called again; see [muster.Restore].
func Restore(
	ctx context.Context, t target.Target, s *Series, at Moment, dir string, opt RestoreOptions,
) (muster.Restoration, Extracted, error) {
	if len(opt.Prefix) > 0 {
		return muster.Restoration{}, Extracted{}, errors.New("a cluster can't be restored from only a prefix")
	}
	x, err := prepare(ctx, t, s, at, opt.ReadOptions)
	if err != nil {
		return muster.Restoration{}, Extracted{}, err
	}
	expected, err := x.predict(ctx)
	if err == nil && opt.BeforeWrite != nil {
		err = opt.BeforeWrite()
	}
	if err != nil {
		return muster.Restoration{}, Extracted{}, err
	}
	founding := kv.FoundingOptions{BumpRevision: opt.BumpRevision, MarkCompacted: opt.MarkCompacted}
	for {
		// Nodes can found a cluster together only if they have the same Source, so this text must not change
		// between releases. These values determine the state, regardless of which files were read.
		opt.Node.Source = fmt.Sprintf("position %d-%016x %d %t",
			expected.Position.Seq, expected.Position.Sum, opt.BumpRevision, opt.MarkCompacted)
		var got Extracted
		out, err := muster.RestoreContext(ctx, dir, opt.Node, func(image string) (_ uint64, err error) {
			if got, err = x.run(ctx, image); err != nil {
				return 0, err
			}
			if got.Position != expected.Position {
				return 0, errMispredicted
			}
			return kv.PrepareFounding(storefs.For(fsys.FromContext(ctx)), image, founding)
		})
		if err == nil {
			return out, got, nil
		}
		if !errors.Is(err, errMispredicted) {
			return muster.Restoration{}, Extracted{}, err
		}
		expected = got.Point
	}
}

var errMispredicted = errors.New("the restore has ended at another position than expected")

// Predict returns the state at which [Restore] will probably end. It writes nothing.
func Predict(ctx context.Context, t target.Target, s *Series, at Moment, opt ReadOptions) (Point, error) {
	x, err := prepare(ctx, t, s, at, opt)
	if err != nil {
		return Point{}, err
	}
	return x.predict(ctx)
}

// predict returns the state at which the extraction will probably end, because [muster.Restore] needs
// its Source in advance. It reads only the last two files. The result is wrong if an earlier file has an
// entry after the moment, or if a file turns out to be damaged; [Restore] then starts again.
func (x *extraction) predict(ctx context.Context) (Point, error) {
	for {
		r, last := &replay{extraction: x, point: x.plan.full.point()}, x.plan.changes
		if n := len(last); n > 2 {
			r.point, last = last[n-3].file.point(), last[n-2:]
		}
		var err error
		for i := 0; i < len(last) && err == nil && !r.passed; i++ {
			err = readFile(ctx, x.target, last[i].file, r.applyChanges)
		}
		if !x.skip(err) {
			return r.point, err
		}
		if err := x.choose(ctx); err != nil {
			return Point{}, err
		}
	}
}

// ScratchPrefix begins the names of the directories that [Verify] creates. A process that is killed
// leaves its directory behind.
const ScratchPrefix = "verify-backup-"

// Verified is the result of [Verify].
type Verified struct {
	Extracted
	Hash kv.KeysHash `json:"-"`    // of the restored store
	Keys int64       `json:"keys"` // number of keys at the revision
}

// Verify restores a moment in a new directory below scratch, reads the restored store, and removes it.
// If the moment is that of a full backup, the hash must be the one in its summary. Verify leaves a tenth
// of the disk free, or 1 GiB if that is less. If scratch has too little free space, the error wraps ENOSPC.
//
// As with [Extract], a damaged file is not an error if other files lead to the moment; see Extracted.Skipped.
func Verify(
	ctx context.Context, t target.Target, s *Series, at Moment, scratch string, opt ReadOptions,
) (out Verified, err error) {
	x, err := prepare(ctx, t, s, at, opt)
	if err != nil {
		return Verified{}, err
	}
	fs := fsys.FromContext(ctx)
	dir, err := fsys.MkdirTemp(fs, scratch, ScratchPrefix)
	if err != nil {
		return Verified{}, fmt.Errorf("create a scratch directory: %w", err)
	}
	defer func() { err = errors.Join(err, fs.RemoveAll(dir)) }()
	if usage, err := fs.Usage(dir); err == nil {
		x.reserve = int64(min(usage.Total/10, 1<<30))
	}
	if out.Extracted, err = x.run(ctx, dir); err != nil {
		return Verified{}, err
	}
	info, err := kv.InspectImage(ctx, storefs.For(fs), dir)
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
