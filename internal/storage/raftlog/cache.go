package raftlog

import "go.etcd.io/raft/v3/raftpb"

// entryOverhead is the memory that an entry needs in addition to its data, in bytes.
const entryOverhead = 128

// cache holds the newest log entries in memory. Readers get their own slice of pointers, so the cache can safely set
// evicted slots to nil.
type cache struct {
	limit   int64           // in bytes
	bytes   int64           // used
	entries []*raftpb.Entry // consecutive; the last is also the log's last
}

func cost(e *raftpb.Entry) int64 { return int64(len(e.GetData())) + entryOverhead }

// first returns the lowest index in the cache, or the highest possible index if
// the cache is empty.
func (c *cache) first() uint64 {
	if len(c.entries) == 0 {
		return 1<<64 - 1
	}
	return c.entries[0].GetIndex()
}

// put adds e. It removes the entries with the same or a higher index, and the
// oldest ones if the limit is exceeded.
func (c *cache) put(e *raftpb.Entry) {
	if i := e.GetIndex(); i <= c.first() {
		c.clear()
	} else if keep := i - c.first(); keep < uint64(len(c.entries)) {
		for _, old := range c.entries[keep:] {
			c.bytes -= cost(old)
		}
		clear(c.entries[keep:])
		c.entries = c.entries[:keep]
	}
	c.entries = append(c.entries, e)
	c.bytes += cost(e)
	for c.bytes > c.limit {
		c.removeFirst()
	}
}

// drop removes the entries with index <= through.
func (c *cache) drop(through uint64) {
	for len(c.entries) > 0 && c.first() <= through {
		c.removeFirst()
	}
}

func (c *cache) removeFirst() {
	c.bytes -= cost(c.entries[0])
	c.entries[0] = nil
	c.entries = c.entries[1:]
}

func (c *cache) clear() {
	clear(c.entries)
	c.entries = c.entries[:0]
	c.bytes = 0
}
