package undo

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/klauspost/compress/s2"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/service/space"
)

// Room describes the cluster's space limits, within which the writes of a [Plan] must stay.
type Room struct {
	Quotas       []space.Quota
	QuotasHidden bool  // the user may not see the usage of all quotas that apply
	Used, Limit  int64 // bytes of the store; Limit is its quota or the room on its disk, or 0 if unknown
	Alarm        bool  // NOSPACE is raised
}

// ErrStoreFull is wrapped by the error of [Plan.Fit] if the whole store, rather than a prefix's quota, lacks space.
var ErrStoreFull = errors.New("the store has no room for the earlier values")

// storedSize estimates how many bytes the planned writes add to the store, allowing for its block compression. Until a
// compaction, even a delete makes the store grow.
func storedSize(steps []*Step) int64 {
	const blockBytes, versionOverhead, keyCopies = 16 << 10, 40, 3 // a key is also in the event log and in the index
	var keys, values []byte
	for _, s := range steps {
		keys, values = append(keys, s.Key...), append(values, s.Value...)
	}
	size := len(steps)*versionOverhead + keyCopies*len(s2.EncodeSnappy(nil, keys))
	for block := range slices.Chunk(values, blockBytes) {
		size += len(s2.EncodeSnappy(nil, block))
	}
	return int64(size)
}

// growth returns how many keys and bytes the planned writes add to the quota usage of prefix.
func growth(steps []*Step, prefix []byte) (keys, size int64) {
	for _, s := range steps {
		if bytes.HasPrefix(s.Key, prefix) {
			added := map[Action]int{Create: 1, Delete: -1}[s.Action]
			keys, size = keys+int64(added), size+int64(added*len(s.Key)+len(s.Value)-s.CurrentSize)
		}
	}
	return keys, size
}

// Fit returns an error if the cluster would refuse a write of the plan for lack of room. If NOSPACE is raised and the
// plan frees space, Fit also sets p.DeletesOnly, because the cluster still accepts deletes.
//
// Fit also chooses the order of the writes:
//   - If no prefix quota covers the keys, the puts come first. An unexpected refusal then leaves no key deleted.
//   - If a quota covers them, the deletes come first. Otherwise the prefix could exceed its quota on the way.
//   - If the user may not see the quotas, puts run until they have added the plan's net growth, and the deletes
//     follow. A quota that is too small for the final state then refuses a put before any key is deleted.
func (p *Plan) Fit(room Room) error {
	quotas := slices.Clone(room.Quotas)
	var netKeys, netBytes, written, needed, transactions int64
	var limited bool // a quota covers some of the keys
	err := p.batches(func(steps []*Step) error {
		for i := range quotas {
			q := &quotas[i]
			keys, size := growth(steps, q.Raw)
			q.Keys, q.Bytes = q.Keys+keys, q.Bytes+size
			limited = limited || slices.ContainsFunc(steps, func(s *Step) bool { return bytes.HasPrefix(s.Key, q.Raw) })
			switch {
			case keys > 0 && q.MaxKeys > 0 && q.Keys > q.MaxKeys:
				return fmt.Errorf("the prefix %q would exceed its quota of %s", q.Raw, units.Count(int(q.MaxKeys), "key"))
			case size > 0 && q.MaxBytes > 0 && q.Bytes > q.MaxBytes:
				return fmt.Errorf("the prefix %q would exceed its quota of %s", q.Raw, units.Bytes(q.MaxBytes))
			case size > 0 && q.Counting:
				return fmt.Errorf("the cluster is still counting the usage of the quota of %q", q.Raw)
			}
		}
		keys, size := growth(steps, nil)
		netKeys, netBytes = netKeys+keys, netBytes+size
		if cost := kv.Cost(transaction(steps)); cost > 0 {
			needed = max(needed, written+cost)
		}
		written, transactions = written+storedSize(steps), transactions+1
		return nil
	})
	p.deletesLast = !limited && !room.QuotasHidden
	if room.QuotasHidden && transactions > 1 { // a single transaction is refused as a whole
		p.earlyKeys, p.earlyBytes = netKeys, netBytes
	}
	switch {
	case err != nil || needed == 0:
		return err
	case room.Alarm:
		p.DeletesOnly = netBytes < 0 && p.Counts.Delete > 0
		return fmt.Errorf("%w: the alarm NOSPACE is raised", ErrStoreFull)
	case room.Limit > 0 && room.Used+needed >= room.Limit:
		return fmt.Errorf("%w: they need about %s, and %s of at most %s are in use",
			ErrStoreFull, units.Bytes(needed), units.Bytes(room.Used), units.Bytes(room.Limit))
	}
	return nil
}
