package kv

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/engine"
)

// storeStats are the sizes of a store that tests compare. All are 0 while the store is not open.
type storeStats struct {
	DiskBytes  int64 // disk space, including files that wait for deletion
	LiveBytes  int64 // size of the tables and blob files in use
	CacheBytes int64 // size of the block cache
	ReadAmp    int   // number of tables that a read may have to search
}

// Stats returns the store's current sizes.
func (s *Store) Stats() (out storeStats) {
	engineOf(s).Measure(func(_ *engine.Database, m *pebble.Metrics) {
		out = storeStats{int64(m.DiskSpaceUsage()), engine.LiveBytes(m), m.BlockCache.Size, m.ReadAmp()}
	})
	return out
}
