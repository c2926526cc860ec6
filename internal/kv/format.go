package kv

// FeatureFormat2 is the feature that a cluster must require before any member calls [Store.EnableFormat2]; see
// muster.Node.Require.
const FeatureFormat2 = "store-format-2"

// EnableFormat2 makes the store write large values fewer times: it keeps values of 1 KiB or more in blob files, which
// merges of its tables don't rewrite, and [Store.Compress] compresses commands. Existing data stays as it is.
//
// Releases before 0.5.0 can't apply such commands, nor verify such a store or its snapshots. So call EnableFormat2 only
// if the cluster requires [FeatureFormat2], and again after each start. A store reads both formats without the call.
func (s *Store) EnableFormat2() { engineOf(s).Separate.Store(true) }

// HasLargeValue reports whether the store is known to have had a value of 512 bytes or more. A store without one gains
// nothing from [Store.EnableFormat2].
func (s *Store) HasLargeValue() bool {
	d := engineOf(s).Live()
	return d != nil && d.Index.HasLargeValue()
}
