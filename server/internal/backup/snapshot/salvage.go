package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/statemachine"
)

// This file and the other salvage*.go files save the newest intact state in the data directory of a stopped member as a
// snapshot file, and report what is missing. They change nothing in the directory.
//
// The store, each snapshot and the empty state are starting points, from which the log is applied as far as it is
// intact. If the log can be applied to its end from an intact starting point, nothing is missing. Otherwise Salvage
// also tries the intact blocks of the damaged starting points, and saves the state with the highest revision.
//
// Paths refer to the file system that the context carries; see package fsys.

// SalvageOptions configures [Salvage]. The zero value is valid.
type SalvageOptions struct {
	// Name is the file name whose extension selects the output format; see [SaveAs]. Default: the output path.
	Name string
	// Format is the format of the snapshot in that file.
	Format Format
	// SkipLost also applies the log entries that follow a lost one. The result is a state that the cluster never
	// had: revisions may differ, and transactions may take another branch.
	SkipLost bool
	// AllowLostUsers saves a store that may have lost users, roles, or the setting that enables authentication. A
	// cluster that is restored from it may give all keys to every client.
	AllowLostUsers bool
	// Progress is called from time to time while the file is written. It may be nil.
	Progress func(percent int)
	// Inspect, if not nil, is called with the state that is saved.
	Inspect func(*kv.Store) error
}

// ErrNothingLeft is returned if no data can be salvaged from the directory. It wraps [muster.ErrData].
var ErrNothingLeft = fmt.Errorf("%w: neither the store, nor a snapshot, nor the beginning of the log can be read", muster.ErrData)

// Salvage reads a stopped member's data directory and writes a snapshot to path. The file is complete and synced on
// return. Temporary files are created next to path. The errors include those of [muster.OpenRemains].
func Salvage(ctx context.Context, dir, path string, opt SalvageOptions) (r SalvageReport, err error) {
	remains, err := openStoreRemains(ctx, dir)
	if err != nil {
		return SalvageReport{}, err
	}
	defer remains.Close()
	s := &saver{opt: opt, fs: fsys.FromContext(ctx), remains: remains}
	err = s.withBest(ctx, filepath.Dir(path), func(best state) (err error) {
		r = best.report
		r.OtherMembers, r.BetterCopy = !remains.Alone, remains.BetterCopy
		if r.Complete = r.isComplete(); !r.Complete && r.Revision <= 1 && r.Index <= 1 {
			return ErrNothingLeft
		}
		if r.Store.Users && !opt.AllowLostUsers {
			return fmt.Errorf("%w: the store in %s may have lost its users, so every client could get all keys. "+
				"Restore a backup. Or run `muster snapshot save saved.db --data-dir %s --allow-doubtful`, restore that file, "+
				"and check the users and `muster auth status` before clients can connect", muster.ErrData, dir, wording.ShellQuote(dir))
		}
		if opt.Inspect != nil {
			if err := opt.Inspect(best.store); err != nil {
				return err
			}
		}
		r.Doubt = append(s.doubt(best.store), r.Missing()...)
		save := SaveOptions{Format: opt.Format, Progress: opt.Progress, Note: Note{Doubt: r.Doubt}}
		if kept := remains.Safeguards(); kept.Voters > 0 { // otherwise the membership is lost
			save.Note.Safeguards = &kept
		}
		r.Bytes, err = SaveAs(ctx, best.store, path, cmp.Or(opt.Name, path), save)
		return err
	})
	if err != nil {
		return SalvageReport{}, err
	}
	return r, nil
}

// doubt returns the lines of Note.Doubt that apply even if the member's files are intact. The result is never nil.
func (s *saver) doubt(store *kv.Store) []string {
	doubt := append([]string{}, StoreDoubt(store)...)
	if s.remains.Halted {
		doubt = append(doubt, "possibly acknowledged writes: the member had stopped serving, "+
			"because its cluster was a duplicate or the logs of the members differed")
	} else if !s.remains.Alone && s.remains.BetterCopy == "" {
		doubt = append(doubt, "possibly later writes that only other members have: the data is from one stopped member")
	}
	return doubt
}

// StreamSalvaged is like [Salvage], but saves to a temporary file and passes that file to the callback. The file is created under
// temp or, if temp is empty, under the system's temporary directory.
func StreamSalvaged(ctx context.Context, dir, temp string, opt SalvageOptions, use func(io.Reader) error) (r SalvageReport, err error) {
	fs := fsys.FromContext(ctx)
	err = UseScratch(fs, temp, func(temp string) (err error) {
		path := filepath.Join(temp, "db")
		if r, err = Salvage(ctx, dir, path, opt); err != nil {
			return err
		}
		f, err := fs.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		return use(f)
	})
	return r, err
}

// ExplainDirectory explains a failure to open dir as a data directory. If dir holds a different muster format, the
// returned error names that format. Otherwise it is err.
func ExplainDirectory(ctx context.Context, dir string, err error) error {
	return filekind.Explain(err, fsys.FromContext(ctx), dir, filekind.DataDir, filekind.LibraryDir)
}

// openStoreRemains is like [muster.OpenRemains], but refuses a directory whose log has no commands of a kv.Store.
func openStoreRemains(ctx context.Context, dir string) (*muster.Remains, error) {
	if err := CheckStore(ctx, dir); err != nil {
		return nil, err
	}
	remains, err := muster.OpenRemains(ctx, dir)
	return remains, ExplainDirectory(ctx, dir, err)
}

// saver is the state of one call of Save.
type saver struct {
	opt     SalvageOptions
	fs      fsys.FS
	remains *muster.Remains
	work    string // directory for temporary files

	beforeEntry func(*kv.Store) error // if not nil, it is called before each log entry is applied
}

// source is a starting point to which the log can be applied: the member's store, a snapshot or the empty state.
type source struct {
	*kv.Stopped
	name string
}

// findSources returns the stores and snapshots from which log replay can start, best first. They are ordered by least
// damage, and then by how far the replay would get.
func (s *saver) findSources(ctx context.Context) ([]source, error) {
	var all []source
	add := func(name, dir string, index uint64) error {
		stopped, err := kv.InspectStopped(ctx, storefs.For(s.fs), dir)
		if err == nil && len(stopped.Damage) > 0 {
			stopped.Applied = index
		}
		all = append(all, source{stopped, name})
		return err
	}
	err := add("the store", s.remains.MachineDir, 0)
	for _, snap := range s.remains.Snapshots {
		err = cmp.Or(err, add("the snapshot", snap.Dir, snap.Index))
	}
	if err = cmp.Or(err, add("the empty state", s.work, 0)); err != nil {
		return nil, err
	}
	slices.SortStableFunc(all, func(a, b source) int {
		return cmp.Or(cmp.Compare(len(a.Damage), len(b.Damage)), cmp.Compare(s.reach(b.Applied), s.reach(a.Applied)),
			cmp.Compare(b.Applied, a.Applied))
	})
	return all, nil
}

// reach returns the last index that replaying the log can reach, starting from the given applied index.
func (s *saver) reach(applied uint64) uint64 {
	if lost := s.remains.Lost(applied); len(lost) > 0 {
		return lost[0].First - 1
	}
	return max(applied, s.remains.LastIndex)
}

// state is an open, salvaged store with the log already applied.
type state struct {
	store  *kv.Store
	report SalvageReport
}

// choose returns the newest and most complete store that can be rebuilt from the member's files.
func (s *saver) choose(ctx context.Context, sources []source) (best state, err error) {
	for i, from := range sources {
		if i > 0 && (len(from.Damage) == 0 || best.report.isComplete()) {
			continue // the first source is the best of the intact ones
		}
		next, err := s.build(ctx, from, filepath.Join(s.work, fmt.Sprint(i)))
		switch {
		case err != nil && i == 0:
			return state{}, err
		case err != nil:
			return state{}, errors.Join(err, best.store.Close())
		case i == 0 || next.report.isBetterThan(&best.report):
			best, next = next, best
		}
		if next.store != nil {
			_ = next.store.Close() // its content is not used
		}
	}
	return best, nil
}

// build copies a store or a snapshot to dir, and applies the log to the copy.
func (s *saver) build(ctx context.Context, from source, dir string) (_ state, err error) {
	r := SalvageReport{From: from.name}
	if r.Store, err = from.Copy(ctx, dir); err != nil {
		return state{}, fmt.Errorf("copy %s: %w", from.name, err)
	}
	store := kv.New(kv.Options{FS: storefs.For(s.fs), CacheBytes: 32 << 20, Logger: slog.New(slog.DiscardHandler)})
	if r.FromIndex, err = store.Open(dir); err != nil {
		return state{}, err
	}
	store.Interrupt() // a full disk is an error
	if err := s.replay(ctx, store, &r); err != nil {
		_ = store.Close() // it repeats the error of Apply
		return state{}, err
	}
	r.Revision, _ = store.Revision()
	return state{store, r}, nil
}

// replay applies the log entries after r.FromIndex to the store, and records the result in r.
func (s *saver) replay(ctx context.Context, store *kv.Store, r *SalvageReport) error {
	last := s.remains.LastIndex
	r.Index, r.OpenEnd = r.FromIndex, s.remains.OpenEnd || r.FromIndex > last
	if r.Store.Applied {
		return nil
	}
	r.Index, r.LostEntries = s.reach(r.FromIndex), s.remains.Lost(r.FromIndex)
	if s.opt.SkipLost {
		r.Index = max(r.Index, last)
	}
	if r.Index < last {
		r.Unapplied = last - r.Index
		for _, lost := range r.LostEntries {
			r.Unapplied -= lost.Last - lost.First + 1
		}
	}
	hadQuotas := len(store.Quotas()) > 0
	err := s.remains.Replay(ctx, r.FromIndex, min(r.Index, last), func(through uint64, entries []statemachine.Entry) error {
		for s.beforeEntry != nil && len(entries) > 0 {
			index := entries[0].Index
			n := slices.IndexFunc(entries, func(e statemachine.Entry) bool { return e.Index > index })
			if err := s.beforeEntry(store); err != nil {
				return err
			} else if n < 0 {
				break
			}
			if _, err := store.Apply(index, entries[:n]); err != nil {
				return err
			}
			entries = entries[n:]
		}
		_, err := store.Apply(through, entries)
		return err
	})
	// If damage has destroyed keys, report that the usage counters of the quotas may be wrong. A lost key is never
	// subtracted from its counter, not even when the replayed log deletes or overwrites it.
	lostUsage := len(r.Store.Keys) > 0 || len(r.Store.Ranges) > 0 || r.Store.Quotas
	r.WrongQuotaUsage = lostUsage && (hadQuotas || len(store.Quotas()) > 0)
	// A key is no longer lost if replaying the log has written it again.
	r.Store.Keys = slices.DeleteFunc(r.Store.Keys, func(lost engine.LostKey) bool {
		resp, rangeErr := store.Range(ctx, &pb.RangeRequest{Key: lost.Key, KeysOnly: true})
		err = cmp.Or(err, rangeErr)
		if len(resp.GetKvs()) == 0 {
			return lost.Kept != 0 // the log has deleted it
		}
		return resp.Kvs[0].ModRevision > lost.Revision
	})
	return err
}

// describeDamage lists all damage that was found.
func (s *saver) describeDamage(sources []source) (texts []string) {
	all := slices.Clone(s.remains.Damage)
	for _, from := range sources {
		all = append(all, from.Damage...)
	}
	for _, err := range all {
		texts = append(texts, err.Error())
	}
	return texts
}
