package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// ReadOptions configures the functions that read and restore backups.
type ReadOptions struct {
	Keys      *Keys
	Progress  func(percent int) // may be nil
	Prefix    []byte            // Extract loads only the keys with this prefix
	NoHistory bool              // Extract compacts the store at the moment, and needs no room for history
	// Unencrypted may be set if no backup file is encrypted. It skips the early check that Keys can decrypt the files,
	// which would have to open some of them.
	Unencrypted bool
	// ReaderAhead is how far the caller's clock is ahead of the cluster's, if they are known to disagree.
	ReaderAhead time.Duration
}

// Extracted describes what [Extract] has restored.
type Extracted struct {
	Point            // Time is that of the last change, or of the full backup
	Series  string   `json:"series"`
	Full    string   `json:"full"`              // name of the full backup
	Changes int      `json:"changes"`           // number of files of changes
	Skipped []string `json:"skipped,omitempty"` // errors of damaged files in whose place other files were read
	// Incomplete is set if the changes after the requested revision are missing. The keys are still correct, but
	// leases, users and roles may be out of date, because they can change within a revision.
	Incomplete bool `json:"incomplete,omitempty"`
	// Missing describes the data that could not be restored because backup files are lost. It is never nil.
	Missing   []string `json:"missing"`
	Encrypted bool     `json:"-"` // at least one of the files was encrypted
}

// Extract writes the store as of a restore point to the empty directory dir, as kv.Load does. After an error, dir is
// empty again. If a file is damaged, missing or unreadable, Extract uses other files that lead to that point.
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
	buffers decompressor
	reserve int64 // bytes that must stay free on the disk

	plan    *plan
	skipped []*fileError
	summary Summary // of plan.full, once it has been read
}

// fileError is an error that occurred while a file was read.
type fileError struct {
	name string
	err  error
}

func (e *fileError) Error() string { return e.err.Error() }
func (e *fileError) Unwrap() error { return e.err }

// readError returns a *fileError if err means that the backup file f is damaged, and err otherwise.
func readError(f *File, err error) error {
	if errors.Is(err, ErrDamaged) {
		return &fileError{f.Name, err}
	}
	return err
}

// FailedFile returns the name of the backup file that was being read when err occurred, or "".
func FailedFile(err error) string {
	if e, ok := errors.AsType[*fileError](err); ok {
		return e.name
	}
	return ""
}

// ConcernsOneFile reports whether err affects only one backup file, so that the others may still be usable. If err
// itself doesn't tell, ConcernsOneFile tests whether the backup storage responds.
func ConcernsOneFile(ctx context.Context, t target.Target, series string, err error) bool {
	kinds := []error{ErrDamaged, fs.ErrNotExist, fs.ErrPermission, target.ErrArchived}
	if slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) }) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err = readMarker(ctx, t, series)
	return err == nil && ctx.Err() == nil
}

// prepare chooses the backup files that [Extract] will read. It reads little and writes nothing, so that missing
// backups or a wrong private key are reported early.
func prepare(ctx context.Context, t target.Target, s *Series, at Moment, opt ReadOptions) (*extraction, error) {
	x := &extraction{target: t, chains: newChains(s), at: at, opt: opt}
	return x, x.choose(ctx)
}

// choose sets x.plan, the list of backup files to restore. If the chosen files turn out to be unusable or not to fit
// together, it chooses again. This terminates because each failure excludes a file, or a starting position within a
// file, from later attempts.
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
			for _, e := range slices.Backward(x.skipped[:min(len(x.skipped), 5)]) { // the others probably have the same cause
				err = fmt.Errorf("%w; %w", e, err)
			}
			return err
		}
		ok, err := x.probe(ctx)
		if ok && !x.plan.at.Time.IsZero() {
			err = x.locate(ctx)
		}
		if ok && err == nil || err != nil && !x.skip(ctx, err) {
			return err
		}
	}
}

// planBeyondNames tries to plan a restore when the backup file names suggest that the restore time isn't covered. It
// looks for a full backup taken in the same second, or a file with entries later than its name indicates. If it finds
// either, it sets x.plan, the list of files to restore.
func (x *extraction) planBeyondNames(ctx context.Context) error {
	if x.plan = x.chains.planFullAtSecond(x.at); x.plan != nil {
		return nil
	}
	f := x.chains.lastFileBefore(x.at)
	if f == nil {
		return nil
	}
	// The name of f says that it ends before the requested time, but f may hold later entries, especially if the
	// cluster then lost its quorum. Any entry after the requested time proves that the backups are complete up to that
	// time.
	passed, err := x.scan(ctx, f, func(p Point) bool { return p.Time.After(x.at.Time) })
	switch {
	case err == nil && passed:
		x.chains.until[f.To] = x.at.Time
		x.plan = x.chains.plan(x.at)
	case err != nil && !x.skip(ctx, err) && !errors.Is(err, ErrNoKey):
		return err
	}
	return nil
}

// skip excludes a backup file from later restore plans if err says that the file is damaged, missing or unreadable. It
// reports whether it did so.
func (x *extraction) skip(ctx context.Context, err error) bool {
	e, ok := errors.AsType[*fileError](err)
	if ok = ok && ConcernsOneFile(ctx, x.target, x.chains.series.Name, err); ok {
		x.chains.unusable[e.name], x.skipped = true, append(x.skipped, e)
	}
	return ok
}

// probe reports whether each backup file chosen for the restore (x.plan) continues the history where the previous file
// ends. The file names usually show that; a file has to be read only if it overlaps the previous one. probe also checks
// that the private keys can decrypt the first and the last file.
func (x *extraction) probe(ctx context.Context) (bool, error) {
	if err := x.tryKeys(ctx, x.plan.full); err != nil {
		return false, err
	}
	for i, j := range x.plan.changes {
		switch {
		case j.at != j.file.From && !x.chains.contains[j]:
			found, err := x.scan(ctx, j.file, func(p Point) bool { return p.Position == j.at })
			if err != nil {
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
	if x.opt.Unencrypted {
		return nil
	}
	return readFile(ctx, x.target, f, func(r *reader) error {
		_, err := r.payload(x.opt.Keys)
		return cmp.Or(err, errStop)
	})
}

// scan reads a file of changes (an incremental backup), and calls match with the restore point after each entry. It
// reports whether any call returned true.
func (x *extraction) scan(ctx context.Context, f *File, match func(Point) bool) (found bool, err error) {
	err = readFile(ctx, x.target, f, func(r *reader) error {
		err := x.eachEntry(r, func(en *journal.Entry) { found = found || match(r.header.pointAfter(en)) })
		if err == nil && found {
			return errStop
		}
		return err
	})
	return found, err
}

// eachEntry calls visit for the entries of a file of changes, and verifies the file.
func (x *extraction) eachEntry(r *reader, visit func(*journal.Entry)) error {
	entry := func(en *journal.Entry) error {
		visit(en)
		return nil
	}
	_, err := r.decode(x.opt.Keys, &x.buffers, func(d *decoder) error {
		return d.changes(r.file, entry, func(etcdsnap.Change) error { return nil })
	})
	return err
}

// run restores the backup files in x.plan to dir. If a file turns out to be unusable, run starts again with other
// files.
func (x *extraction) run(ctx context.Context, dir string) (Extracted, error) {
	disk := fsys.FromContext(ctx)
	if err := disk.MkdirAll(dir, 0o700); err != nil {
		return Extracted{}, err
	}
	if files, err := disk.List(dir); err != nil || len(files) > 0 {
		return Extracted{}, errors.Join(fmt.Errorf("can't restore to %s: it must be an empty directory", dir), err)
	}
	for {
		// Fail early if the disk is too small. The full backup's size is a lower bound, because backups compress better
		// than the store. Incremental backups don't raise the bound, since they might just overwrite existing keys.
		need := x.plan.full.Size
		if len(x.opt.Prefix) > 0 || x.opt.NoHistory {
			need = 0
		}
		if err := fsys.CheckSpace(disk, dir, need+x.reserve); err != nil {
			return Extracted{}, err
		}
		r := &replay{extraction: x, disk: disk, dir: dir}
		err := kv.Load(ctx, dir, x.opt.NoHistory, func(l journal.Loader) error { return r.fill(ctx, l) })
		if err == nil {
			return x.result(r), nil
		}
		if !x.skip(ctx, err) {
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
	if x.plan.located && out.Time.After(x.at.Time) { // the last change has the time of a wrong clock
		out.Time = x.at.Time.UTC()
	}
	out.Encrypted = r.encrypted || x.summary.Encrypted
	known := newChains(x.chains.series.withMissing()).newest()
	endsEarly := !r.passed && out.Position.Seq < known.Position.Seq
	out.Incomplete, out.Missing = endsEarly && x.at.Revision != 0, []string{}
	switch seq := out.Position.Seq; {
	case endsEarly && x.at == Moment{}:
		out.Missing = append(out.Missing, DescribeLostEnd(out.Point, known))
	case x.at == Moment{} && x.chains.series.doubt() != "":
		out.Missing = append(out.Missing, x.chains.series.doubt())
	case out.Incomplete && x.opt.Prefix == nil && // a caller with a prefix reads only keys
		!x.chains.series.hasOnlyFull(x.chains.windows(), seq, seq+1):
		out.Missing = append(out.Missing,
			fmt.Sprintf("possibly changes of leases, users and roles at revision %d: a gap follows it", out.Revision))
	}
	for _, e := range x.skipped {
		out.Skipped = append(out.Skipped, e.Error())
	}
	return out
}
