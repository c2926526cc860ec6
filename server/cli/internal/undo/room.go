package undo

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/service/prefixes"
)

// Room describes the limits that the cluster's writes must stay within.
type Room struct {
	Quotas       []prefixes.Quota
	QuotasHidden bool  // the user may not list the quotas of prefixes
	Used, Limit  int64 // bytes of the store; a Limit of 0 is none
	Alarm        bool  // NOSPACE is raised
}

// ErrStoreFull is wrapped by the error of [Plan.Fit] if the whole store lacks room, and not only a prefix.
var ErrStoreFull = errors.New("the store has no room for the earlier values")

// versionOverhead estimates the bytes that the store needs for a key's version, in addition to [Step.size].
const versionOverhead = 64

// growth returns the keys and bytes that the steps add to the usage of a prefix's quota.
func growth(steps []*Step, prefix []byte) (keys, size int64) {
	for _, s := range steps {
		if bytes.HasPrefix(s.Key, prefix) {
			added := map[Action]int{Create: 1, Delete: -1}[s.Action]
			keys, size = keys+int64(added), size+int64(added*len(s.Key)+len(s.Value)-s.CurrentSize)
		}
	}
	return keys, size
}

// Fit chooses the order of the writes, and returns an error if the cluster would refuse one for lack of room. If the
// alarm is raised and the plan frees space, Fit also sets p.DeletesOnly, because the deletes lead out of the alarm.
func (p *Plan) Fit(room Room) error {
	quotas := slices.Clone(room.Quotas)
	var netKeys, netBytes, written, needed int64
	var limited bool // a quota covers some of the keys
	err := p.batches(func(steps []*Step) error {
		for i := range quotas {
			q := &quotas[i]
			keys, size := growth(steps, q.Raw)
			q.Keys, q.Bytes, limited = q.Keys+keys, q.Bytes+size, limited || keys != 0 || size != 0
			switch {
			case keys > 0 && q.MaxKeys > 0 && q.Keys > q.MaxKeys:
				return fmt.Errorf("the prefix %q would exceed its quota of %s", q.Raw, event.Count(int(q.MaxKeys), "key"))
			case size > 0 && q.MaxBytes > 0 && q.Bytes > q.MaxBytes:
				return fmt.Errorf("the prefix %q would exceed its quota of %s", q.Raw, event.Bytes(q.MaxBytes))
			case size > 0 && q.Counting:
				return fmt.Errorf("the cluster is still counting the usage of the quota of %q", q.Raw)
			}
		}
		keys, size := growth(steps, nil)
		netKeys, netBytes = netKeys+keys, netBytes+size
		if cost := kv.Cost(transaction(steps)); cost > 0 {
			needed = max(needed, written+cost)
		}
		for _, s := range steps { // until a compaction, even a delete makes the store grow
			written += int64(s.size() + versionOverhead)
		}
		return nil
	})
	// A prefix could reach its quota on the way to a state that fits it, unless space is freed first. In other cases,
	// the current keys stay until the earlier ones are back, in case of a refusal that can't be foreseen.
	p.deletesLast = !limited && (!room.QuotasHidden || netKeys > 0 || netBytes > 0)
	switch {
	case err != nil || needed == 0:
		return err
	case room.Alarm:
		p.DeletesOnly = netBytes < 0 && p.Counts.Delete > 0
		return fmt.Errorf("%w: the alarm NOSPACE is raised", ErrStoreFull)
	case room.Limit > 0 && room.Used+needed >= room.Limit:
		return fmt.Errorf("%w: they need up to %s, and %s of its quota of %s are in use",
			ErrStoreFull, event.Bytes(needed), event.Bytes(room.Used), event.Bytes(room.Limit))
	}
	return nil
}
