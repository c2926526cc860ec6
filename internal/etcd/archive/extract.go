package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/musterhq/muster/internal/etcd/etcdsnap"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/target"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv"
)

// ReadOptions configures the functions that restore.
type ReadOptions struct {
	Keys     *Keys
	Progress func(percent int) // may be nil
	Prefix   []byte            // Extract loads only the keys with this prefix
}

// Extracted describes what [Extract] has restored.
type Extracted struct {
	Point            // Time is that of the last change, or of the full backup
	Series  string   `json:"series"`
	Full    string   `json:"full"`              // name of the full backup
	Changes int      `json:"changes"`           // number of files of changes
	Skipped []string `json:"skipped,omitempty"` // errors of damaged files in whose place other files were read
	// SkippedFiles has the name of the file for each element of Skipped.
	SkippedFiles []string `json:"-"`
	// Incomplete is set if a revision was requested, and the changes that follow it are missing. The keys are
	// exact. Leases, users and roles change without a new revision, so they may be in an earlier state.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Extract writes the state at a moment to the empty directory dir, as kv.Load does. After an error,
// dir is empty again. If a file is damaged or missing, Extract uses other files that lead to the moment.
func Extract(ctx context.Context, t target.Target, s *Series, at Moment, dir string, opt ReadOptions) (Extracted, error) {
	x, err := prepare(ctx, t, s, at, opt)
	if err != nil {
		return Extracted{}, err
	}
	return x.run(ctx, dir)
}

// extraction holds the state of one call of [Extract].
type extraction struct {
	target  target.Target
	chains  *chains
	at      Moment
	opt     ReadOptions
	free    freeList[decompressor]
	reserve int64 // bytes that must stay free on the disk

	plan    *plan
	skipped []*fileError
	summary Summary // of plan.full, once it has been read
}

// fileError is an error that occurred while a file was read.
type fileError struct {
	name string
	error
}

func (e *fileError) Unwrap() error { return e.error }

// readError returns a *fileError if err means that f is damaged, and err otherwise.
func readError(f *File, err error) error {
	if errors.Is(err, ErrDamaged) {
		return &fileError{f.Name, err}
	}
	return err
}

// openError is like readError for an error of Target.Open.
func openError(f *File, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return &fileError{f.Name, fmt.Errorf("%s has disappeared: %w", f.Name, err)}
	}
	return err
}

// prepare plans an extraction. It reports a gap or a wrong key early: it reads little, and writes nothing.
func prepare(ctx context.Context, t target.Target, s *Series, at Moment, opt ReadOptions) (*extraction, error) {
	if err := at.check(); err != nil {
		return nil, err
	}
	x := &extraction{target: t, chains: newChains(s), at: at, opt: opt, free: make(freeList[decompressor], 1)}
	return x, x.choose(ctx)
}

// choose sets x.plan. Each failed attempt excludes a file or a junction, so the loop ends.
func (x *extraction) choose(ctx context.Context) error {
	for {
		x.plan = x.chains.plan(x.at)
		if x.plan == nil && !x.at.Time.IsZero() {
			if err := x.planBeyondNames(ctx); err != nil {
				return err
			}
		}
		if x.plan == nil {
			err := x.chains.explain(x.at)
			for _, e := range slices.Backward(x.skipped) {
				err = fmt.Errorf("%w; %w", e, err)
			}
			return err
		}
		if ok, err := x.probe(ctx); ok || err != nil && !x.skip(err) {
			return err
		}
	}
}

// planBeyondNames tries to set x.plan for a time that the names of the files don't cover.
func (x *extraction) planBeyondNames(ctx context.Context) error {
	if x.plan = x.chains.planFullAtSecond(x.at); x.plan != nil {
		return nil
	}
	f := x.chains.lastFileBefore(x.at)
	if f == nil {
		return nil
	}
	// A file can have entries that are later than its Time, especially the last file of a cluster that has
	// lost its quorum. An entry after the moment proves that no earlier entry is missing.
	passed := false
	err := x.scan(ctx, f, func(p Point) { passed = passed || p.Time.After(x.at.Time) })
	switch {
	case err == nil && passed:
		x.chains.until[f.To] = x.at.Time
		x.plan = x.chains.plan(x.at)
	case err != nil && !x.skip(err) && !errors.Is(err, ErrNoKey):
		return err
	}
	return nil
}

// skip reports whether err is about a damaged or missing file. If so, later plans exclude the file.
func (x *extraction) skip(err error) bool {
	e, ok := errors.AsType[*fileError](err)
	if ok {
		x.chains.unusable[e.name], x.skipped = true, append(x.skipped, e)
	}
	return ok
}

// probe reports whether the files of the plan continue each other. The names show that, except where the
// plan begins to use a file in its middle; only such files are read. probe also checks that the private keys
// open the first and the last file.
func (x *extraction) probe(ctx context.Context) (bool, error) {
	if err := x.tryKeys(ctx, x.plan.full); err != nil {
		return false, err
	}
	for i, j := range x.plan.changes {
		switch {
		case j.at != j.file.From && !x.chains.contains[j]:
			found := false
			if err := x.scan(ctx, j.file, func(p Point) { found = found || p.Position == j.at }); err != nil {
				return false, err
			}
			if x.chains.contains[j] = found; !found {
				return false, nil
			}
		case i == len(x.plan.changes)-1:
			if err := x.tryKeys(ctx, j.file); err != nil {
				return false, err
			}
		}
	}
	return true, nil
}

func (x *extraction) tryKeys(ctx context.Context, f *File) error {
	return readFile(ctx, x.target, f, func(r *reader) error {
		_, err := r.payload(x.opt.Keys)
		return err
	})
}

// scan calls visit with the state after each entry of a file of changes.
func (x *extraction) scan(ctx context.Context, f *File, visit func(Point)) error {
	return readFile(ctx, x.target, f, func(r *reader) error {
		entry := func(en *journal.Entry) error {
			visit(r.header.pointAfter(en))
			return nil
		}
		_, err := r.decode(x.opt.Keys, x.free, func(d *decoder) error {
			return d.changes(*f, entry, func(etcdsnap.Change) error { return nil })
		})
		return err
	})
}

// run carries out the plan in dir, and starts again with another plan if a file turns out to be unusable.
func (x *extraction) run(ctx context.Context, dir string) (Extracted, error) {
	disk := fsys.FromContext(ctx)
	if err := disk.MkdirAll(dir, 0o700); err != nil {
		return Extracted{}, err
	}
	if files, err := disk.List(dir); err != nil || len(files) > 0 {
		return Extracted{}, errors.Join(fmt.Errorf("can't restore to %s: it must be an empty directory", dir), err)
	}
	for {
		// The store compresses less well than the files do, so it needs at least their size.
		need := x.plan.bytes()
		if len(x.opt.Prefix) > 0 {
			need = 0
		}
		if err := fsys.CheckSpace(disk, dir, need+x.reserve); err != nil {
			return Extracted{}, err
		}
		r := &replay{extraction: x, disk: disk, dir: dir}
		err := kv.Load(ctx, dir, func(l journal.Loader) error { return r.fill(ctx, l) })
		if err == nil {
			return x.result(r), nil
		}
		if !x.skip(err) {
			return Extracted{}, err
		}
		if err := x.choose(ctx); err != nil {
			return Extracted{}, err
		}
	}
}

func (x *extraction) result(r *replay) Extracted {
	if x.opt.Progress != nil {
		x.opt.Progress(100)
	}
	out := Extracted{Point: r.point, Series: x.chains.series.Name, Full: x.plan.full.Name, Changes: r.files}
	out.Incomplete = x.at.Revision != 0 && !r.passed && r.point.Position.Seq < x.chains.newest().Position.Seq
	for _, e := range x.skipped {
		out.Skipped, out.SkippedFiles = append(out.Skipped, e.Error()), append(out.SkippedFiles, e.name)
	}
	return out
}
