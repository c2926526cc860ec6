package kv

import (
	"encoding/binary"
	"time"
)

// A cluster that is restored or re-formed may lack writes that clients have seen. If it handed their revisions out
// again, a client that resumes a watch would miss changes without an error. So its revision first jumps above all
// earlier ones, and its history counts as compacted.
//
// No file knows the earlier revisions: there were writes after the backup, and the same backup may have been restored
// before. Only the clock orders such clusters, so the revision follows the clock, as the Raft term does.

const (
	// MinJump is the least by which a jump raises the revision. It far exceeds the number of writes that a restore
	// typically loses, so a single jump is safe whatever the clock says.
	MinJump = 1_000_000_000
	// JumpLimit is the revision below which [JumpRevision] stays. Lua 5.1 and LuaJIT print larger numbers with an
	// exponent, so their clients can't send them back.
	JumpLimit = 100_000_000_000_000
)

const (
	// The clock's revision is the number of ticks since clockEpoch. A cluster can't keep up 100,000 writes a second,
	// so the clock is ahead of its revision again at the next restore.
	clockEpoch = 1735689600 // 2025-01-01, as a Unix time
	clockTick  = 10 * time.Microsecond
	// maxClockRevision is the highest revision that is taken from a clock, in the year 2053. It leaves room for writes
	// and further jumps below JumpLimit.
	maxClockRevision = JumpLimit / 10 * 9

	// If the clock's revision can't be used, a jump exceeds its minimum by less than jumpSpread. That excess grows by
	// one in ticksPerExcess ticks.
	jumpSpread     = 4 * MinJump
	ticksPerExcess = 4
)

// JumpRevision returns the revision with which a cluster continues if it may have lost writes. The result is at least
// least, which should be [MinJump] above the highest known revision. It is below [JumpLimit] if least is.
//
// For the same least, the result grows by at least 25,000 a second, so a second restore begins above the first. If least
// is more than a day ahead of the clock, or the year is after 2053, the result wraps around once in 44 hours.
func JumpRevision(least int64, now time.Time) int64 {
	clock := (now.UnixMicro() - clockEpoch*1e6) / clockTick.Microseconds()
	behind := least + jumpSpread - clock
	if behind <= 0 && clock <= maxClockRevision {
		return clock
	}
	// The clock is wrong, or the data is from a cluster that has jumped in the last hours, and so is ahead of the clock.
	// Let the result grow with time all the same, so that a second restore of this data begins above the first. It
	// meets the clock's revision when the clock has caught up.
	excess := (-behind/ticksPerExcess%jumpSpread + jumpSpread - 1) % jumpSpread
	if least < JumpLimit && least+excess >= JumpLimit {
		return least
	}
	return least + excess
}

// JumpDue reports whether the store was prepared with [FoundingOptions.JumpAbove], and has not applied a command of
// [EncodeJump] yet. It refuses writes with [ErrJumpDue] until then, and the program must not serve reads.
func (s *Store) JumpDue() bool { return engineOf(s).State().Founding.JumpAbove != 0 }

// NextJump returns the revision for [EncodeJump] at the given time.
func (s *Store) NextJump(now time.Time) int64 {
	st := engineOf(s).State()
	return JumpRevision(max(st.Current, st.Founding.JumpAbove)+MinJump, now)
}

// JumpCommand implements storehooks.Jumper, for a store that was restored without [PrepareFounding].
func (s *Store) JumpCommand(now time.Time) []byte {
	current, _ := s.Revision()
	command, _ := EncodeBump(JumpRevision(current+MinJump, now) - current) // the amount is always in range
	return command
}

// EncodeJump encodes the command that raises the revision to the given one if a jump is due; see [Store.JumpDue].
// Otherwise the command does nothing, so it is safe to repeat. It bypasses permissions and alarms.
func EncodeJump(revision int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{opJump}, uint64(revision))
}

// jump applies a command of [EncodeJump].
func (a *applier) jump(revision int64) error {
	f := a.founding
	if f.JumpAbove == 0 {
		return nil
	}
	if revision <= a.baseRevision {
		return ErrBadCommand
	}
	a.raiseRevision(revision, !f.KeepHistory)
	f.JumpAbove, f.KeepHistory = 0, false
	a.setFounding(f)
	return nil
}

// bump applies a command of [EncodeBump]. During a migration from etcd it does nothing, because the lost writes are
// copied from etcd again, with their original revisions.
func (a *applier) bump(by int64) error {
	if by <= 0 {
		return ErrBadCommand
	}
	if !a.migration.ReadOnly() {
		a.raiseRevision(a.baseRevision+max(0, min(by, maxBumpedRevision-a.baseRevision)), true)
	}
	return nil
}

// raiseRevision sets the store's revision without changing a key, and optionally marks all history as compacted.
func (a *applier) raiseRevision(revision int64, compact bool) {
	a.baseRevision = revision
	if compact {
		a.Compacted = revision
	}
	a.spansCalls = true // watches that are up to date must read from disk, where they notice the compaction
	if a.journal.On {   // entries can't describe this change
		a.journal.Restart(a.entry.Stamp, revision)
	}
}
