package muster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

// Remains is the readable content of a stopped node's data directory, which may be damaged; see [OpenRemains].
type Remains struct {
	// MachineDir is the directory of the state machine. Open the state machine on a copy, because its Open may change
	// the files.
	MachineDir string
	// Snapshots lists the snapshots, newest first.
	Snapshots []RemainingSnapshot
	// LastIndex is the last log index that the node is known to have had. If OpenEnd is set, the end of the
	// log is lost, and the node may have had more.
	LastIndex uint64
	OpenEnd   bool
	// Alone is set if the node is the only member of its cluster. Otherwise other members may have more log entries.
	Alone bool
	// Halted is set if the node had stopped serving, because its cluster is a duplicate or the members' logs differ.
	Halted bool
	// BetterCopy is the name of a member that is known to hold acknowledged writes that this node lacks, or "".
	BetterCopy string
	// Features lists the features that the node is known to require.
	Features cluster.Features
	// Damage lists the damage outside MachineDir.
	Damage []error

	dir  *datadir.Dir
	read *recovery.Remains
}

// RemainingSnapshot is a snapshot that [OpenRemains] has found in a data directory.
type RemainingSnapshot struct {
	Dir    string // with the files that Checkpoint of the state machine has written; they must not be changed
	Index  uint64
	Damage error // nil if all files match their checksums
}

// IndexRange is a range of log indexes that includes both ends.
type IndexRange struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

// OpenRemains locks and reads the data directory of a stopped node, however damaged it is. It changes no file. Use it
// if the directory is the last copy of the data, and both Start and ForceNew refuse it. Load the newest state that is
// intact, bring it up to date with [Remains.Replay], and found a new cluster from it with [RestoreOptions.Import].
//
// The caller must close the result. Errors: ErrData if the directory is in use, or is not that of a node with data.
func OpenRemains(ctx context.Context, dir string) (*Remains, error) {
	d, err := datadir.OpenDamaged(dir, fsys.FromContext(ctx))
	if err != nil {
		return nil, recovery.Classify(err)
	}
	read, err := recovery.ReadRemains(d)
	if err != nil {
		return nil, recovery.Classify(errors.Join(err, d.Close()))
	}
	if self, ok := read.Self(); ok && !self.NodeRole.StoresData() || !read.State.NodeRole.StoresData() {
		read.Close()
		return nil, errors.Join(fmt.Errorf("%w: %s is the directory of a witness, which has no data", ErrData, dir), d.Close())
	}
	r := &Remains{
		MachineDir: d.MachinePath(),
		LastIndex:  read.Last,
		OpenEnd:    read.OpenEnd || read.Log.Doubt().Damaged,
		Alone:      read.Alone,
		Halted:     len(read.State.Diverged) > 0 || read.State.IsDuplicate(),
		Features:   slices.Concat(read.State.Features, read.Membership.Features.Without(read.State.Features)),
		Damage:     read.Damage(),
		dir:        d,
		read:       read,
	}
	if err := d.Verify(datadir.PartIdentity); err != nil {
		r.Damage = append(r.Damage, err)
	} else {
		r.BetterCopy, _ = read.State.BetterCopy(d.Identity().Incarnation.NodeID())
	}
	for _, s := range read.Snapshots {
		err := s.Verify(snapshot.Until(ctx))
		if err != nil && !errors.Is(err, snapshot.ErrDamaged) {
			return nil, recovery.Classify(errors.Join(err, r.Close()))
		}
		if err != nil && s.Snapshot != nil {
			r.Damage = append(r.Damage, err)
		}
		r.Snapshots = append(r.Snapshots, RemainingSnapshot{Dir: s.Dir, Index: s.Index, Damage: err})
	}
	return r, nil
}

// Close unlocks the directory.
func (r *Remains) Close() error {
	r.read.Close()
	return r.dir.Close()
}

// Lost returns the ranges of missing or damaged log entries in (after, r.LastIndex]. It never reports index 1, which
// stands for the cluster's initial empty state. The caller may lower r.LastIndex to leave out later entries.
func (r *Remains) Lost(after uint64) (lost []IndexRange) {
	log := r.read.Log
	for at := log.Reach(max(after, member.GenesisIndex), raftlog.Intact); at < r.LastIndex; at = log.Reach(at, raftlog.Intact) {
		gap := IndexRange{First: at + 1, Last: r.LastIndex}
		if next := log.NextIntact(at); next != 0 {
			gap.Last = min(gap.Last, next-1)
		}
		lost, at = append(lost, gap), gap.Last
	}
	return lost
}

// Replay passes the commands in the index range (after, last] to the apply function in batches, just as a node feeds
// its state machine. It skips lost entries. As with [ForceNew], all entries count as committed.
func (r *Remains) Replay(
	ctx context.Context, after, last uint64, apply func(through uint64, entries []statemachine.Entry) error,
) error {
	log := r.read.Log
	for first := log.NextIntact(after); first != 0 && first <= last; first = log.NextIntact(after) {
		after = min(last, log.Reach(first, raftlog.Intact))
		err := log.Each(first, after+1, func(entries []*raftpb.Entry) error {
			var commands []statemachine.Entry
			for _, e := range entries {
				err := member.EachCommand(e, func(_ wire.RequestID, cmd []byte) {
					commands = append(commands, statemachine.Entry{Index: e.GetIndex(), Term: e.GetTerm(), Command: cmd})
				})
				if err != nil {
					return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
				}
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			return apply(entries[len(entries)-1].GetIndex(), commands)
		})
		if err != nil {
			return recovery.Classify(err)
		}
	}
	return nil
}

// Safeguards returns what a restored cluster must keep, as of the end of the readable log. It needs no cluster
// token. The result is zero if the directory has no readable membership.
func (r *Remains) Safeguards() cluster.Safeguards {
	all, state := r.read.Membership, r.read.State
	if len(all.Members) == 0 {
		return cluster.Safeguards{}
	}
	var stored trust.Stored
	_, _ = r.dir.LoadKeyring(&stored) // without the cluster key, Export passes the replicated form on
	// The keyring file is newer if the end of the log is lost.
	if stored.Cluster == all.ID && stored.Generation == all.Generation && stored.Version > all.KeyringVersion {
		all.Keyring = stored.Sealed
	}
	s := membership.Safeguards(&all)
	s.Keyring = stored.Export(&all, time.Now())
	if s.Keyring == "" && len(stored.Restored) > 0 && (state.Restored != nil || state.RestoredKeyring) {
		s.Keyring, s.OtherKeyrings = stored.Restored[0], stored.Restored[1:] // the node has not run since its restore
	}
	return s
}
