package recovery

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/statemachine"
)

// Replay passes the intact commands in the index range (after, last] to apply, in batches.
func (r *Remains) Replay(
	ctx context.Context, after, last uint64, apply func(through uint64, entries []statemachine.Entry) error,
) error {
	log := r.Log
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
			return err
		}
	}
	return nil
}

// Safeguards returns what a restored cluster must keep, or the zero value if no membership can be read.
func (r *Remains) Safeguards() cluster.Safeguards {
	all, state := r.Membership, r.State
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
