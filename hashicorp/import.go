package hashicorp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp/internal/store"
)

// Errors of [Import]. Compare them with errors.Is.
var (
	// ErrInUse means that a process still has the files of a [Source] open.
	ErrInUse = store.ErrInUse

	// ErrNoMajority means that ImportOptions.Sources lacks intact data from a majority of the old cluster's voters.
	ErrNoMajority = errors.New("the data of a majority of the voters is needed")
)

// ImportOptions configures [Import].
type ImportOptions struct {
	// Name and Cluster must be those of the muster.Config with which the node is started, and have the same defaults.
	Name, Cluster string

	// Sources are the members of the stopped cluster: all of them if possible, and at least a majority of the voters.
	Sources []Source

	// AllowMinority permits an import from a minority of the voters, like raft.RecoverCluster. An acknowledged write
	// survives only if at least one of the Sources has it.
	AllowMinority bool

	// AllowEmptySnapshots permits an import that begins with a snapshot of zero bytes, because no source has the log
	// before it. Set it only if the state was empty then, or if the FSM keeps its state in its own files.
	AllowEmptySnapshots bool
}

// Imported is the result of [Import].
type Imported struct {
	Index         uint64             // of the last imported entry; the next command gets Index+1
	Term          uint64             // the highest of the old cluster; no new command gets a lower term
	SnapshotIndex uint64             // of the imported snapshot, or 0 if none was used
	Commands      int                // the number of imported commands after the snapshot
	Dropped       uint64             // the number of uncommitted entries after Index in the most up-to-date log
	Configuration raft.Configuration // the servers of the old cluster, for example for Export
	Damage        []error            // damage in the sources that did not prevent the import
}

// Import creates the data directory dir of a muster node from a stopped hashicorp/raft cluster. It copies the newest
// intact snapshot and the committed log after it, which the FSM gets when the node starts. It doesn't change the sources.
//
// Call Import for one node, or with the same sources for several. Then start all nodes, the others with empty
// directories, as after [muster.RestoreFrom]. The new cluster has every acknowledged write. A write whose caller got no
// response is kept too, unless the sources show that it was not committed. If the old cluster had several voters, a
// node with other seeds accepts no command until a second node votes.
//
// After an error or a crash, call Import again. Until then, muster.Start refuses dir. Errors:
// [ErrInUse], [ErrNoMajority], errors that name a source that can't be used, and those of muster.RestoreFrom, such as
// muster.ErrData if dir already belongs to a node.
func Import(ctx context.Context, dir string, opt ImportOptions) (out Imported, err error) {
	if err = opt.check(dir); err == nil {
		// Read the sources only in the callback, so that no node starts in dir after any failure.
		write := func(files string) (muster.ImportedState, error) { return opt.write(ctx, files, &out) }
		_, err = muster.RestoreFrom(dir, muster.RestoreOptions{Name: opt.Name, Cluster: opt.Cluster, Import: write}, nil)
	}
	if err != nil {
		return Imported{}, fmt.Errorf("import from hashicorp/raft: %w", err)
	}
	return out, nil
}

// check returns an error unless opt can be imported into the data directory dir.
func (opt ImportOptions) check(dir string) error {
	if len(opt.Sources) == 0 {
		return fmt.Errorf("%w: ImportOptions.Sources is empty", muster.ErrConfig)
	}
	for _, s := range opt.Sources {
		if sameFile(dir, s.Dir) || sameFile(dir, s.LogPath) || s.holdsLog(dir) {
			return fmt.Errorf("%w: %s is a source; muster needs a directory of its own", muster.ErrConfig, dir)
		}
	}
	return nil
}

// holdsLog reports whether the source's log is in dir.
func (s Source) holdsLog(dir string) bool {
	if files, _ := os.ReadDir(dir); len(files) == 0 {
		return false
	}
	m, err := s.open()
	if err != nil {
		return false // the import reports the error
	}
	defer m.Close()
	return sameFile(dir, m.Path)
}

// write reads the sources, writes the imported state to the empty directory files, and describes the import in out.
func (opt ImportOptions) write(ctx context.Context, files string, out *Imported) (state muster.ImportedState, _ error) {
	var members []*member
	defer func() {
		for _, m := range members {
			m.Close()
		}
	}()
	for i, s := range opt.Sources {
		m, err := s.open()
		if err != nil {
			return state, fmt.Errorf("member %q: %w", s.ID, err)
		}
		members = append(members, m)
		for _, other := range members[:i] {
			if other.id == m.id || sameFile(other.Path, m.Path) {
				return state, fmt.Errorf("%w: the sources %q and %q are the same member", muster.ErrConfig, other.id, m.id)
			}
		}
		out.Term = max(out.Term, m.Term, m.last.term)
	}
	h, err := findHistory(ctx, members, opt)
	if err != nil {
		return state, err
	}
	out.Index, out.Dropped = h.end.index, h.members[0].last.index-h.end.index
	out.Configuration, out.Damage = h.configuration, h.damage

	// Don't import the time of the last entry. hashicorp/raft doesn't validate timestamps, and muster's replicated time
	// never goes back, so a timestamp that is years ahead could not be corrected.
	head := header{At: position{Index: out.Index, Term: out.Term}, SnapshotSize: h.baseSize}
	through := max(out.Index, 2)
	state.Index = through
	for _, s := range h.configuration.Servers {
		if s.Suffrage == raft.Voter {
			state.Safeguards.Voters++
		}
	}
	return state, writeCheckpoint(ctx, files, through, head, func(w io.Writer) error { return h.write(ctx, w, out) })
}

// write writes the imported snapshot and the log entries for the FSM to w, and records statistics in out.
func (h *history) write(ctx context.Context, w io.Writer, out *Imported) error {
	if h.base != nil {
		size, err := h.base.copyTo(ctx, w)
		if err != nil {
			return err
		}
		if size != h.baseSize {
			return fmt.Errorf("snapshot %s changed while it was read", h.base.ID)
		}
		out.SnapshotIndex = h.base.Index
	}
	for index := out.SnapshotIndex + 1; index <= h.end.index; index++ {
		log, err := h.from.entry(ctx, index)
		switch {
		case err != nil:
			return err
		case log.Type == raft.LogCommand:
			out.Commands++
		case log.Type != raft.LogConfiguration:
			continue
		}
		if err := writeLog(w, log); err != nil {
			return err
		}
	}
	return nil
}

func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
