package hashicorp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/hashicorp/internal/store"
)

// history is the committed data of a cluster: a snapshot, and the log of one member after it.
//
// hashicorp/raft doesn't store the commit index, so history follows the rule of an election. The member with the most
// up-to-date log among a majority of the voters could become the leader, and therefore has every committed entry (Raft
// thesis, section 3.6). Entries at its end that a majority lacks were never committed, and are dropped. The others were
// either committed, or would be committed by that leader.
type history struct {
	members   []*member  // the most up to date first
	snapshots []snapshot // of all members, newest first

	configuration raft.Configuration // the latest
	end           entryID
	base          *snapshot // nil if the log is used from its first entry on
	baseSize      int64
	from          *member // has the entries after base
	damage        []error // of what was not used
}

func findHistory(ctx context.Context, members []*member, opt ImportOptions) (*history, error) {
	h := &history{members: members}
	// Sort the members, so that all nodes import the same bytes whatever the order of ImportOptions.Sources.
	slices.SortFunc(members, func(a, b *member) int { return cmp.Or(b.last.compare(a.last), cmp.Compare(a.id, b.id)) })
	for _, m := range members {
		h.snapshots = append(h.snapshots, m.snapshots...)
	}
	slices.SortStableFunc(h.snapshots, func(a, b snapshot) int { return cmp.Compare(b.Index, a.Index) })
	h.end = members[0].last
	if err := h.checkAgreement(ctx); err != nil {
		return nil, err
	}
	configured, err := h.findConfiguration(ctx)
	if err != nil {
		return nil, err
	}
	voters, quorum, err := h.voters()
	if err != nil {
		return nil, err
	}
	if len(voters) < quorum && !opt.AllowMinority {
		err := fmt.Errorf("%w: got %d, need %d of %v; the others may have acknowledged writes that these lack",
			ErrNoMajority, len(voters), quorum, h.configuration.Servers)
		return nil, errors.Join(err, errors.Join(h.damage...))
	}
	if err := h.dropUncommitted(ctx, voters, quorum, configured); err != nil {
		return nil, err
	}
	return h, h.findBase(ctx, opt.AllowEmptySnapshots)
}

// checkAgreement returns an error if two members have data that can't be from one cluster. That also reveals damage in
// raft-boltdb, which has no checksums.
func (h *history) checkAgreement(ctx context.Context) error {
	const cause = "the sources are of different clusters, or one is damaged"
	best := h.members[0]
	if len(h.snapshots) > 0 && h.snapshots[0].Index > best.last.index {
		return fmt.Errorf("snapshot %s is beyond the log of %q, which has a later term: %s", h.snapshots[0].ID, best.id, cause)
	}
	for _, m := range h.members[1:] {
		matched := false // two logs that share an entry also share all earlier ones
		for index := min(m.last.index, best.last.index); index > 0; index-- {
			a, errA := best.entry(ctx, index)
			b, errB := m.entry(ctx, index)
			if err := cmp.Or(errA, errB); errors.Is(err, raft.ErrLogNotFound) {
				break
			} else if err != nil {
				return err
			}
			// Don't compare the bootstrap configurations, because each member may list the servers in another order.
			equal := index == 1 && a.Type == raft.LogConfiguration ||
				a.Type == b.Type && bytes.Equal(a.Data, b.Data) && bytes.Equal(a.Extensions, b.Extensions)
			if a.Term == b.Term && !equal || a.Term != b.Term && matched && index > h.snapshotIndex() {
				return fmt.Errorf("entry %d differs between %q and %q: %s", index, best.id, m.id, cause)
			}
			matched = matched || a.Term == b.Term
		}
	}
	return nil
}

// snapshotIndex returns the index of the newest snapshot, or 0. Only committed entries get into a snapshot.
func (h *history) snapshotIndex() uint64 {
	if len(h.snapshots) == 0 {
		return 0
	}
	return h.snapshots[0].Index
}

// entry reads the entry at index from any member whose log is the most up to date.
func (h *history) entry(ctx context.Context, index uint64) (log *raft.Log, err error) {
	for _, m := range h.members {
		if log == nil && m.last == h.members[0].last {
			log, err = m.entry(ctx, index)
		}
	}
	return log, err
}

// findConfiguration sets h.configuration to the newest Raft configuration up to h.end. It returns the index of the
// log entry or snapshot in which it found that configuration.
func (h *history) findConfiguration(ctx context.Context) (uint64, error) {
	for index := h.end.index; index > 0; index-- {
		for _, s := range h.snapshots {
			if s.Index == index && len(s.Configuration.Servers) > 0 {
				h.configuration = s.Configuration
				return index, nil
			}
		}
		log, err := h.entry(ctx, index)
		if err != nil {
			return 0, fmt.Errorf("%w, and no intact snapshot contains it", err)
		}
		if log.Type == raft.LogConfiguration {
			return index, store.DecodeMsgpack(log.Data, &h.configuration)
		}
	}
	return 0, errors.New("the log has no configuration; the cluster must use raft.ProtocolVersion 3")
}

// voters returns the members that count towards a majority, and the size of a majority.
func (h *history) voters() (voters []*member, quorum int, err error) {
	servers, all := h.configuration.Servers, 0
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			all++
		}
	}
	for _, m := range h.members {
		switch i := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == m.id }); {
		case i < 0:
			return nil, 0, fmt.Errorf("%q is not one of the cluster's servers, %v", m.id, servers)
		case m.Torn: // it may have acknowledged entries that can't be read
			h.damage = append(h.damage, fmt.Errorf("member %q: the log is torn or damaged after entry %d", m.id, m.last.index))
		case servers[i].Suffrage == raft.Voter:
			voters = append(voters, m)
		}
	}
	return voters, all/2 + 1, nil
}

// dropUncommitted lowers h.end so that the import skips trailing entries missing from a majority of the voters. It
// stops at the latest configuration entry, because different voters may have committed the entries up to there.
//
// An entry held by exactly half of the voters is kept. For example, two of four voters may have committed it under a
// three-voter configuration that was later overwritten.
func (h *history) dropUncommitted(ctx context.Context, voters []*member, quorum int, configured uint64) error {
	for h.end.index > max(configured, h.snapshotIndex()) {
		lacking := 0
		for _, m := range voters {
			if has, err := m.has(ctx, h.end); err != nil {
				return err
			} else if !has {
				lacking++
			}
		}
		if lacking < quorum {
			break
		}
		if h.end.index--; h.end.index == h.snapshotIndex() {
			h.end.term = h.snapshots[0].Term
			break
		}
		log, err := h.entry(ctx, h.end.index)
		if err != nil {
			return err
		}
		h.end.term = log.Term
	}
	return nil
}

// findBase sets h.base to the newest intact snapshot from which some member's log continues to h.end.
func (h *history) findBase(ctx context.Context, allowEmpty bool) error {
	for _, s := range h.snapshots {
		size, err := s.copyTo(ctx, io.Discard)
		if err == nil {
			err = h.findLog(ctx, entryID{s.Term, s.Index})
		}
		if err == nil {
			if h.base, h.baseSize = &s, size; size == 0 {
				return h.avoidEmptyBase(ctx, allowEmpty)
			}
			return nil
		}
		h.damage = append(h.damage, err)
	}
	h.baseSize = noSnapshot
	if err := h.findLog(ctx, entryID{}); err != nil {
		return fmt.Errorf("no intact snapshot and log reach index %d: %w", h.end.index, errors.Join(append(h.damage, err)...))
	}
	return nil
}

// avoidEmptyBase makes the import replay the full log instead of starting from an empty snapshot, which suggests that
// the FSM doesn't implement snapshots. If no member has the full log, it fails unless allowEmpty is set. The replay still
// begins by restoring an empty snapshot, to reset an FSM that does implement them.
func (h *history) avoidEmptyBase(ctx context.Context, allowEmpty bool) error {
	if h.findLog(ctx, entryID{}) == nil {
		h.base = nil
	} else if !allowEmpty {
		return fmt.Errorf("snapshot %s is empty and no source has the whole log, so the commands up to index %d are missing; "+
			"if the state was empty then, or the FSM keeps it in its own files, add -allow-empty-snapshots "+
			"(ImportOptions.AllowEmptySnapshots)", h.base.ID, h.base.Index)
	}
	return nil
}

// findLog sets h.from to a member whose log has all entries in the range (after, h.end].
func (h *history) findLog(ctx context.Context, after entryID) error {
	var errs []error
	for _, m := range h.members {
		err := h.checkLog(ctx, m, after)
		if err == nil {
			h.from = m
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (h *history) checkLog(ctx context.Context, m *member, at entryID) error {
	for at.index < h.end.index {
		log, err := m.entry(ctx, at.index+1)
		if err != nil {
			return err
		}
		// Reject entries that conflict with a snapshot. A member that has received a snapshot may still have entries of
		// a deposed leader at or before the snapshot's index.
		conflicts := func(s snapshot) bool { return s.Index == log.Index && s.Term != log.Term }
		if log.Term < at.term || slices.ContainsFunc(h.snapshots, conflicts) {
			return fmt.Errorf("member %q: entry %d was not committed", m.id, log.Index)
		}
		at = entryID{log.Term, log.Index}
	}
	if at != h.end {
		return fmt.Errorf("member %q: entry %d has term %d, want %d", m.id, at.index, at.term, h.end.term)
	}
	return nil
}
