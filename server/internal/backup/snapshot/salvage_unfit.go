package snapshot

import (
	"context"
	"fmt"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Recover is like [muster.Recover], but refuses a member that would be unable to start afterwards. Otherwise the
// operator might discard the other members, and with them the last intact copy. The optional callback gets the member's
// inspection before anything is changed, and can abort the recovery by returning an error. opt.Command must be a
// command of a kv.Store. Without one, the revisions are kept.
func Recover(
	ctx context.Context, dir string, opt muster.RecoverOptions, inspected func(*muster.Inspection) error,
) (muster.Reformation, error) {
	r, err := muster.Inspect(dir)
	if err != nil {
		return muster.Reformation{}, ExplainDirectory(ctx, dir, err)
	}
	if len(opt.Command) > 0 && ProgramOf(ctx, dir).IsForeign() {
		return muster.Reformation{}, refuseProgram(dir)
	}
	if inspected != nil {
		if err := inspected(&r); err != nil {
			return muster.Reformation{}, err
		}
	}
	switch unfit, err := MarkUnfit(ctx, &r); {
	case err != nil:
		return muster.Reformation{}, err
	case unfit:
		return muster.Reformation{}, UnfitError(&r)
	}
	if opt.Revision == 0 && len(r.Members) > 1 {
		opt.Revision = CommittedRevision(ctx, &r)
	}
	opt.KeepRevisions = true
	return muster.Recover(dir, opt)
}

// CommittedRevision returns a stopped member's revision as of its commit index. It returns 0 if the member has no
// kv.Store, or if the store can't be read.
func CommittedRevision(ctx context.Context, member *muster.Inspection) (revision int64) {
	if p := ProgramOf(ctx, member.Dir); p.IsForeign() || p == filekind.UnknownProgram {
		return 0
	}
	if remains, err := muster.OpenRemains(ctx, member.Dir); err == nil {
		defer remains.Close()
		remains.LastIndex = member.Committed
		_ = ReadSalvaged(ctx, remains, member.Dir, func(s *kv.Store) { revision, _ = s.Revision() })
	}
	return revision
}

// UnfitError returns an error that says why the cluster can't be rebuilt from the member. r.Unfit must be set.
func UnfitError(r *muster.Inspection) error {
	return fmt.Errorf("%w: the cluster can't be re-formed from %s: %s", muster.ErrData, r.Name, r.Unfit)
}

// MarkUnfit sets r.Unfit if the inspected member could not start after force-new. A start needs an intact store or
// snapshot, and all log entries after it. MarkUnfit reports whether it has set r.Unfit.
//
// [muster.Inspect] can't tell that, because it opens no state machine. MarkUnfit reads the whole snapshot, and the
// whole store if the snapshot doesn't suffice. It changes no file.
func MarkUnfit(ctx context.Context, r *muster.Inspection) (bool, error) {
	if r.Unfit != "" && !r.NeedsOutdated() {
		return false, nil
	}
	remains, err := muster.OpenRemains(ctx, r.Dir)
	if err != nil {
		return false, err
	}
	defer remains.Close()
	if r.LogInDoubt { // force-new gives up the entries after the intact end
		remains.LastIndex = min(remains.LastIndex, r.LastIndex)
	}
	foreign := ProgramOf(ctx, r.Dir).IsForeign()
	cause, err := whyIncomplete(ctx, remains, foreign)
	if cause == "" {
		return false, err
	}
	save := "run `muster snapshot save saved.db --data-dir DIR`, which saves what is intact and lists what is missing"
	if foreign {
		save = "let the program read what is intact with muster.OpenRemains"
	}
	r.Unfit = "it could not start, because " + cause + "; take another member's directory, or " + save
	return true, nil
}

// whyIncomplete returns why the state at the end of the log can't be rebuilt from intact files, or "". foreign says that
// the state machine is not a kv.Store.
func whyIncomplete(ctx context.Context, remains *muster.Remains, foreign bool) (string, error) {
	suffices := func(applied uint64) bool { return len(remains.Lost(applied)) == 0 }
	snapshots := remains.Snapshots
	if suffices(0) || len(snapshots) > 0 && snapshots[0].Damage == nil && suffices(snapshots[0].Index) {
		return "", nil
	}
	fs := fsys.FromContext(ctx)
	if files, _ := fs.List(remains.MachineDir); foreign && len(files) > 0 {
		return "", nil // only the program can tell what its state machine has applied
	}
	store, err := kv.InspectStopped(ctx, storefs.For(fs), remains.MachineDir)
	if err != nil {
		return "", err
	}
	switch lost := remains.Lost(store.Applied); {
	case len(store.Damage) > 0:
		return "its store is damaged, and its snapshot and its log don't suffice to rebuild it", nil
	case len(lost) > 0:
		return fmt.Sprintf("entry %d is not intact in its log, its store or its snapshot", lost[len(lost)-1].Last), nil
	}
	return "", nil
}
