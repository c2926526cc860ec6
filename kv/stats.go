package kv

import "sync/atomic"

// Stats are measurements of a store. All are 0 while the store is not open.
type Stats struct {
	Applied       uint64 // index of the last applied Raft entry
	Revision      int64  // current revision
	Compacted     int64  // revision below which history is compacted; 0: there was no compaction
	DiskBytes     int64  // disk space, including files that wait for deletion
	LiveBytes     int64  // size of the tables in use
	MemTableBytes int64  // size of the memtables, which are not flushed yet
	CacheBytes    int64  // size of the block cache
	ReadAmp       int    // number of tables that a read may have to search
}

// Stats returns the current measurements. It is cheap enough for metrics, but
// should not be called for every request.
func (s *Store) Stats() Stats {
	h, err := s.acquire()
	if err != nil {
		return Stats{}
	}
	defer h.release()
	m, st := h.db.Metrics(), h.state.Load()
	return Stats{
		Applied:       st.applied,
		Revision:      st.current,
		Compacted:     max(st.compacted, 0),
		DiskBytes:     int64(m.DiskSpaceUsage()),
		LiveBytes:     int64(m.Table.Local.LiveSize + m.BlobFiles.Local.LiveSize),
		MemTableBytes: int64(m.MemTable.Size),
		CacheBytes:    m.BlockCache.Size,
		ReadAmp:       m.ReadAmp(),
	}
}

// Counts are the numbers of operations that a store has executed since it was
// created. Like in etcd, every member counts the operations in the log, and counts
// them again if the log is applied again after a restart.
type Counts struct {
	Ranges, Puts, Deletes uint64 // including those in transactions
	Txns                  uint64 // not including transactions with a single operation
}

// opCounters are updated by readers and by the applier.
type opCounters struct{ ranges, puts, deletes, txns atomic.Uint64 }

// Counts returns how many operations of each kind the store has executed.
func (s *Store) Counts() Counts {
	c := &s.counters
	return Counts{Ranges: c.ranges.Load(), Puts: c.puts.Load(), Deletes: c.deletes.Load(), Txns: c.txns.Load()}
}

// addTxn counts a transaction, but not its operations.
func (c *opCounters) addTxn(b branch) {
	if len(b.ops) != 1 || len(b.nested) > 0 {
		c.txns.Add(1)
	}
}
