package kv

import "github.com/musterhq/muster/internal/kv/engine"

// initialRetentionCommand is the result of [EncodeInitialRetention]: a compaction whose request is no valid protobuf.
//
// A member of release 0.6.0 refuses it with [ErrBadCommand]. No other command depends on the fact that it records, so
// that member's keys stay the same, and the command may be used during a rolling upgrade.
const initialRetentionCommand = string(rune(opCompaction)) + "\x00"

// EncodeInitialRetention encodes the command that makes [Store.HasInitialRetention] true. It bypasses permissions and
// alarms.
func EncodeInitialRetention() []byte { return []byte(initialRetentionCommand) }

// HasInitialRetention reports whether this cluster has recorded that it was created with an initial retention. A
// cluster that is restored from it doesn't inherit that.
func (s *Store) HasInitialRetention() bool { return engineOf(s).State().Founding.InitialRetention }

// recordInitialRetention applies the command of [EncodeInitialRetention].
func (a *applier) recordInitialRetention() {
	f := a.founding
	f.InitialRetention = true
	a.setFounding(f)
}

// setFounding replaces the record of the cluster's creation. The current command must not be refused afterwards.
func (a *applier) setFounding(f engine.Founding) {
	a.setUnversioned(engine.FoundingKey(), f.Encode())
	a.founding = f
}
