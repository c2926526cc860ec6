package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/network/wire"
)

// outline is an in-memory copy of the end of the log, without the commands. A leader builds its appends for witnesses
// from it, and so reads nothing from disk for them.
type outline struct {
	after, afterTerm uint64 // the outline describes the entries above this one

	// control holds, in order, the entries that a witness gets unchanged, such as membership changes. It includes the
	// empty first entry of each term, from which the terms of all other entries follow.
	control []*raftpb.Entry
}

// maxControl is how many entries an [outline] of the log may hold before its oldest applied entries are dropped.
const maxControl = 64

// readOutline reads the stored entries in the range (after, last], and returns them without their commands.
func (r *Replica) readOutline(after, last uint64) (outline, error) {
	term, _ := r.storage.Term(after) // the log has the applied index and all later ones
	o := outline{after: after, afterTerm: term}
	for next := after + 1; next <= last; {
		entries, err := r.storage.log.Entries(next, last+1, 1<<20)
		if err != nil {
			return outline{}, err
		}
		o.add(entries)
		next += uint64(len(entries))
	}
	return o, nil
}

// outlineUnapplied extends r.outline (the in-memory log, minus commands) back to the applied index. A new leader must
// know whether an unapplied entry changes min-copies, the number of disks that must store each write. If the log can't
// be read, the leader commits nothing until those entries are applied.
func (r *Replica) outlineUnapplied() {
	o := &r.outline
	if r.applied >= o.after {
		return
	}
	if earlier, err := r.readOutline(r.applied, o.after); err == nil {
		earlier.control = append(earlier.control, o.control...)
		*o = earlier
	}
}

// add adds entries that are appended to the log. They replace the entries at and above their first index.
func (o *outline) add(entries []*raftpb.Entry) {
	if len(entries) == 0 {
		return
	}
	o.control = o.control[:o.count(entries[0].GetIndex()-1)]
	for _, e := range entries {
		if isControl(e) || len(e.GetData()) == 0 && e.GetTerm() != o.term(e.GetIndex()) {
			o.control = append(o.control, e)
		}
	}
}

// trim drops the oldest applied entries beyond maxControl. A witness that still needs them gets a snapshot instead.
func (o *outline) trim(applied uint64) {
	if n := min(len(o.control)-maxControl, o.count(applied)); n > 0 {
		o.after, o.afterTerm = o.control[n-1].GetIndex(), o.control[n-1].GetTerm()
		o.control = slices.Delete(o.control, 0, n)
	}
}

// isControl reports whether an entry has content other than commands.
func isControl(e *raftpb.Entry) bool {
	data := e.GetData()
	return e.GetType() != raftpb.EntryNormal || len(data) > 0 && wire.EntryKind(data[0]) != wire.EntryCommands
}

// firstCommand returns the index of the first entry in the range (after, last] that may have commands, or 0.
func (o *outline) firstCommand(after, last uint64) uint64 {
	index := after + 1
	for _, e := range o.control[o.count(after):] {
		if e.GetIndex() != index {
			break
		}
		index++
	}
	if index > last {
		return 0
	}
	return index
}

// count returns the number of entries in o.control up to the given index.
func (o *outline) count(index uint64) int {
	n := len(o.control)
	for n > 0 && o.control[n-1].GetIndex() > index {
		n--
	}
	return n
}

// term returns the term of an entry. index must be at least o.after.
func (o *outline) term(index uint64) uint64 {
	if n := o.count(index); n > 0 {
		return o.control[n-1].GetTerm()
	}
	return o.afterTerm
}

// entries returns the entries in (after, last]. Entries that carry commands are replaced with empty ones.
func (o *outline) entries(after, last uint64) []*raftpb.Entry {
	out := make([]*raftpb.Entry, 0, last-after)
	control, term := o.control[o.count(after):], new(o.term(after))
	for index := after + 1; index <= last; index++ {
		if len(control) > 0 && control[0].GetIndex() == index {
			out, term = append(out, control[0]), control[0].Term
			control = control[1:]
		} else {
			out = append(out, witnessEntry(index, term))
		}
	}
	return out
}
