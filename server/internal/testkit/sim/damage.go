package sim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

var (
	tailDamaged    = expect("the newest records of a log were damaged")
	onlyCopyLeft   = expect("damage left a committed entry on less than a quorum")
	startedInDoubt = expect("a member started in doubt about the end of its log")
	doubtAccepted  = "an operator continued without a voter that an election needed" // too rare to be expected
)

const logDir = dataDir + "/log"

// tailDamage is a function that corrupts the newest segment of a Raft log. records holds the offsets of all records but
// the first, followed by the offset at which the data ends. n is a random number.
type tailDamage func(segment []byte, records []int, n uint64) []byte

// flipBit flips a bit in the last record of a log segment.
func flipBit(segment []byte, records []int, n uint64) []byte {
	start, end := records[len(records)-2], records[len(records)-1]
	segment[start+int(n/8%uint64(end-start))] ^= 1 << (n % 8)
	return segment
}

// zeroRecords zeroes up to three records at the end of a log segment. The first of these records keeps its first bytes.
func zeroRecords(segment []byte, records []int, n uint64) []byte {
	clear(segment[records[max(0, len(records)-2-int(n%3))]+16:])
	return segment
}

// truncateRecords is like zeroRecords, but shortens the file.
func truncateRecords(segment []byte, records []int, n uint64) []byte {
	return bytes.TrimRight(zeroRecords(segment, records, n), "\x00")
}

var tailDamages = []tailDamage{flipBit, zeroRecords, truncateRecords}

// damageAfterCommit waits for the next commit. It then cuts the power of all nodes, and damages the end of the
// log of a member that has the committed entry. The other members with that entry stay down for the time being.
func (w *World) damageAfterCommit(f Fault) {
	w.damageAfter(w.checker.committed(), f, w.now+2*second)
}

func (w *World) damageAfter(index uint64, f Fault, until instant) {
	switch {
	case w.healing || w.now > until:
		return
	case w.checker.committed() == index || !w.mayDamage():
		index = w.checker.committed()
		w.after(millisecond/2, "damage", func() { w.damageAfter(index, f, until) })
		return
	}
	index = w.checker.committed()
	var holders []*node
	for i, n := range w.nodes {
		n.crash(crashfs.Mode(f.N%uint64(crashfs.Modes)), f.N+uint64(i))
		m, ok := w.checker.latest.Member(n.inc.NodeID())
		if w.plan.hasWitness() { // the witness may have confirmed an entry that only one voter has
			c, _ := w.checker.at(index)
			ok = m.Role == cluster.Voter && slices.Contains(w.checker.copies[entryID{index, c.term}].disks, n)
		}
		if ok && lastIndex(n.fs) >= index {
			holders = append(holders, n)
		}
	}
	// Don't damage what may be the only copy of a committed entry. A witness counts toward the quorum but stores no
	// commands, so if its log extends past index, the later commands may be on a single disk.
	if len(holders) < 2 || slices.ContainsFunc(w.nodes, func(n *node) bool { return n.isWitness() && lastIndex(n.fs) > index }) {
		return
	}
	victim := holders[f.A%len(holders)]
	if victim.damageTail(tailDamages[f.B%len(tailDamages)], f.N/8) && lastIndex(victim.fs) < index &&
		len(holders)-1 <= len(w.checker.latest.Voters())/2 {
		w.saw(onlyCopyLeft)
	}
	for _, n := range w.nodes {
		if n == victim || !slices.Contains(holders, n) {
			n.start()
		}
	}
}

// mayDamage reports whether a copy of each committed entry would remain if one log were damaged.
func (w *World) mayDamage() bool {
	return w.checker.latestAt > 0 && !w.checker.hadSingleVoter && len(w.ops.lost()) == 0 &&
		!slices.ContainsFunc(w.nodes, func(n *node) bool { return n.twin != nil || n.lacksEntries() })
}

// lacksEntries reports whether n's log was damaged, and may still lack entries that n has acknowledged.
func (n *node) lacksEntries() bool {
	if n.up() && n.proc.log != nil && n.proc.log.Doubt() == (raftlog.Doubt{}) {
		n.damaged = false
	}
	return n.damaged && !n.gone
}

// lastIndex returns the last index of the log on a disk, or 0 if there is no log.
func lastIndex(fs *crashfs.FS) uint64 {
	log, err := raftlog.Open(logDir, raftlog.Options{FS: fs.Kill(), ReadOnly: true})
	if err != nil {
		return 0
	}
	defer log.Close()
	return log.LastIndex()
}

// damageTail corrupts the end of a stopped node's log, and reports whether it has done so. It skips damage so severe
// that the node would have to rejoin under a new ID, because the simulator doesn't run package repair.
func (n *node) damageTail(damage tailDamage, random uint64) bool {
	fs := n.fs.Kill()
	number, _ := raftlog.NewestSegment(fs, logDir) // without a segment, the read fails
	path := filepath.Join(logDir, fmt.Sprintf("%08x.log", number))
	b, err := fs.ReadFile(path)
	records := recordOffsets(b)
	if err != nil || len(records) < 2 || fs.WriteFile(path, damage(b, records, random)) != nil {
		return false
	}
	machine := n.newMachine(fs.Kill())
	opened, err := machine.Open(dataDir + "/machine")
	if err != nil || machine.Close() != nil || lastIndex(fs) < max(opened, 1) {
		return false
	}
	n.w.logf("the log of %s is damaged: it ends at %d, and no longer at %d", n.host, lastIndex(fs), lastIndex(n.fs))
	n.w.saw(tailDamaged)
	n.fs, n.damaged = fs, true
	return true
}

// recordOffsets returns the record offsets of a log segment, in the form that a [tailDamage] function expects. Package
// raftlog documents the segment format.
func recordOffsets(segment []byte) (offsets []int) {
	const fileHeader, recordHead, lengthAt, offsetAt = 16, 40, 8, 24
	end := len(bytes.TrimRight(segment, "\x00"))
	for at := fileHeader; at+recordHead < end && binary.LittleEndian.Uint64(segment[at+offsetAt:]) == uint64(at); {
		if at > fileHeader {
			offsets = append(offsets, at)
		}
		at += recordHead + int(binary.LittleEndian.Uint32(segment[at+lengthAt:]))
	}
	return append(offsets, end)
}

// resolveDoubts acts as an operator when no leader can be elected because a member suspects that it has lost the end of
// its log. The cluster can't resolve that by itself while another voter is gone or has another configuration.
//
// A real operator would force a new cluster, and accept a possible loss. The simulator knows which logs have lost no
// acknowledged entry, and marks only those logs as complete. The exception is a damaged log of one of two voters; see
// twoVotersAwaitChange.
func (w *World) resolveDoubts() {
	if w.leader() != nil {
		return
	}
	for _, p := range w.running() {
		if !p.alive() || p.log.Doubt() == (raftlog.Doubt{}) {
			continue
		}
		if (p.node.lacksEntries() || w.allVotersAgree()) && !w.twoVotersAwaitChange() {
			continue
		}
		w.logf("operator: %s continues with the log that it has", p.node.host)
		w.saw(doubtAccepted)
		if err := p.log.EndDoubt(); err != nil {
			w.fail("%s: end the doubt: %v", p, err)
		}
		p.node.kill() // a member checks whether its log is complete when it starts
	}
}

// twoVotersAwaitChange reports whether every member's configuration has two voters, and an undamaged voter's log has
// all committed entries and an unapplied membership change. An election needs that voter, so it can lose no entry.
//
// The members still wait for an operator. For all they know, the damaged voter has applied the change, and has
// committed later entries with a third voter.
func (w *World) twoVotersAwaitChange() bool {
	found := false
	for _, n := range w.nodes {
		p := n.member()
		if p == nil {
			continue
		}
		voters, applied, last := p.view.Membership.Voters(), p.view.Status.Applied, p.log.LastIndex()
		if len(voters) != 2 {
			return false
		}
		if slices.Contains(voters, n.inc.NodeID()) && !n.lacksEntries() && last >= w.checker.committed() && last > applied {
			unapplied, _ := p.log.Entries(applied+1, last+1, math.MaxUint64)
			found = found || slices.ContainsFunc(unapplied, func(e *raftpb.Entry) bool {
				return e.GetType() == raftpb.EntryConfChangeV2
			})
		}
	}
	return found
}

// allVotersAgree reports whether all voters are running on their original disks, and agree on the set of voters.
func (w *World) allVotersAgree() bool {
	voters := w.checker.latest.Voters()
	return !slices.ContainsFunc(voters, func(id cluster.NodeID) bool {
		m, _ := w.checker.latest.Member(id)
		n := w.checker.owners[m.Incarnation]
		if n == nil || n.inc != m.Incarnation || n.stale || n.member() == nil {
			return true
		}
		v := n.proc.view
		return v.Status.Joint || !slices.Equal(v.Membership.Voters(), voters)
	})
}
