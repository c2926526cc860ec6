package kv

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
)

// KeysHash is a checksum of all key versions that can be read at a revision or at earlier ones.
type KeysHash struct {
	Sum       uint32 // CRC-32C; comparable between members of muster, but not with etcd
	Revision  int64  // the revision that was hashed
	Compacted int64  // lower revisions are not included; -1: there was no compaction
	Current   int64  // revision of the last write at the time of the call
}

// HashKV hashes the keys as of revision rev, or the current revision if rev is 0. Members that have applied the same
// writes up to rev and report the same Compacted return the same Sum, regardless of what they have purged or flushed.
// HashKV reads the whole store without blocking writes; concurrent calls are serialized. It returns [ErrCompacted],
// [ErrFutureRev], [ErrClosed], or a context or disk error on failure.
func (s *Store) HashKV(ctx context.Context, rev int64) (KeysHash, error) {
	var out KeysHash
	err := readToHash(ctx, s, func(d *engine.Database, sn pebble.Reader, st *engine.State) error {
		out = KeysHash{Revision: rev, Compacted: st.Compacted, Current: st.Current}
		switch {
		case rev <= 0:
			out.Revision = st.Current
		case rev < st.Compacted:
			return ErrCompacted
		case rev > st.Current:
			return ErrFutureRev
		}
		h := new(checksum)
		err := hashVersions(ctx, h, d, sn, out.Revision, out.Compacted)
		out.Sum = h.sum
		return err
	})
	return out, err
}

// Hash returns a checksum (CRC-32C) of all replicated state, and the current
// revision. It covers the keys as in [Store.HashKV], and also alarms, leases, quotas, users
// and roles. Members that have applied the same commands return the same checksum.
// Hash reads the whole store.
func (s *Store) Hash(ctx context.Context) (sum uint32, rev int64, err error) {
	return hashStore(ctx, s, func(h *checksum, sn pebble.Reader) error {
		return hashUnversioned(ctx, h, sn, mvcc.UnversionedSpaces())
	})
}

// HashContent is like [Store.Hash], but covers only what clients have written: keys, the IDs and TTLs of
// leases, users and roles. So restarts, elections and backups don't change the checksum.
func (s *Store) HashContent(ctx context.Context) (sum uint32, rev int64, err error) {
	return hashStore(ctx, s, func(h *checksum, sn pebble.Reader) error {
		if err := eachLease(sn, func(l Lease) { hashInts(h, l.ID, l.TTL) }); err != nil {
			return err
		}
		return hashUnversioned(ctx, h, sn, mvcc.AuthSpace())
	})
}

// hashStore hashes the keys at the current revision, and then calls addRest to hash other records.
func hashStore(ctx context.Context, s *Store, addRest func(*checksum, pebble.Reader) error) (sum uint32, rev int64, err error) {
	err = readToHash(ctx, s, func(d *engine.Database, sn pebble.Reader, st *engine.State) error {
		rev = st.Current
		h := new(checksum)
		if err := hashVersions(ctx, h, d, sn, st.Current, st.Compacted); err != nil {
			return err
		}
		if err := addRest(h, sn); err != nil {
			return fmt.Errorf("hash of revision %d: %w", rev, err)
		}
		sum = h.sum
		return nil
	})
	return sum, rev, err
}

// HashState returns a checksum of the store's revisions (current and compacted), leases, quotas, users and roles. It
// reads no keys. It also returns the applied index, or 0 while a large write is being applied. Members at the same
// index return the same checksum, regardless of their release.
func (s *Store) HashState(ctx context.Context) (sum uint32, index uint64, err error) {
	err = withSnapshot(s, func(_ *engine.Database, sn pebble.Reader, st *engine.State) error {
		if st.Unfinished {
			return nil
		}
		h := new(checksum)
		hashInts(h, st.Current, st.Compacted)
		err := hashUnversioned(ctx, h, sn, mvcc.ComparedSpaces())
		sum, index = h.sum, st.Applied
		return err
	})
	return sum, index, err
}

// readToHash calls f with a consistent view of the database. Calls run one at a time, because each reads the whole store.
// Background calls that are deliberately slowed down (see [wait.AllowPauses]) queue separately, so that they don't delay a
// hash for a client or a backup.
func readToHash(ctx context.Context, s *Store, f func(*engine.Database, pebble.Reader, *engine.State) error) error {
	running := s.hashing
	if wait.PausesAllowed(ctx) > 0 {
		running = s.hashingSlowly
	}
	if err := running.Acquire(ctx, 1); err != nil {
		return err
	}
	defer running.Release(1)
	// Hold a database handle, which postpones the deletion of compacted key versions until f returns. If they were
	// deleted earlier, f's Pebble snapshot would still keep them on disk, and Reclaim would fail to free their space.
	h, err := engineOf(s).Acquire()
	if err != nil {
		return err
	}
	defer h.Release()
	if engine.LiveBytes(h.Metrics()) > max(s.opt.CacheBytes/16, 4<<20) { // the scan would fill much of the cache
		return withCheckpoint(s, f)
	}
	return withSnapshot(s, f)
}

// withCheckpoint is like withSnapshot, but reading the view leaves the store's cache as it is. Pebble has no iterators
// that bypass the cache, so the view is a checkpoint of the database. A checkpoint needs a flush; if the disk has no
// room for that, or the checkpoint would be a copy of all tables, f reads the live database.
func withCheckpoint(s *Store, f func(*engine.Database, pebble.Reader, *engine.State) error) error {
	if s.CopiesFiles() {
		return withSnapshot(s, f)
	}
	dir, opened := engineOf(s).Path(fmt.Sprint(engine.TempPrefix, s.tempDirs.Add(1))), false
	err := engineOf(s).Use(func(d *engine.Database) error {
		return engineOf(s).WithCheckpoint(d, dir, func(db *engine.Checkpoint) error {
			opened = true
			st, err := engine.ReadState(db, nil)
			if err != nil {
				return err
			}
			return f(d, db, st)
		})
	})
	if opened || !fsys.IsFull(err) {
		return err
	}
	return withSnapshot(s, f)
}

// withSnapshot calls f with the database, and with a view of it that later writes and purges don't change.
func withSnapshot(s *Store, f func(*engine.Database, pebble.Reader, *engine.State) error) (err error) {
	h, err := engineOf(s).Acquire()
	if err != nil {
		return err
	}
	defer h.Release()
	sn := h.DB.NewSnapshot()
	h.DoneOpening()
	defer func() { err = cmp.Or(err, sn.Close()) }()
	st, err := engine.ReadState(sn, nil)
	if err != nil {
		return err
	}
	return f(h.Database, sn, st)
}

// hashUnversioned writes to h the records that have no revisions, such as leases and
// users. The event log is omitted because it can be derived from the keys. The state
// record is omitted because even no-op entries change its applied index.
func hashUnversioned(ctx context.Context, h *checksum, r pebble.Reader, spaces []byte) error {
	for _, space := range spaces {
		err := engine.Scan(r, []byte{space}, []byte{space + 1}, func(key, value []byte) error {
			if !bytes.Equal(key, engine.StateKey) {
				hashInts(h, int64(len(key)), int64(len(value)))
				h.add(key)
				h.add(value)
			}
			return ctx.Err()
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checksum is the CRC-32C of the bytes that were added to it.
type checksum struct{ sum uint32 }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (h *checksum) add(b []byte) { h.sum = crc32.Update(h.sum, castagnoli, b) }

func hashInts(h *checksum, ints ...int64) {
	var b [8]byte
	for _, i := range ints {
		binary.LittleEndian.PutUint64(b[:], uint64(i))
		h.add(b[:])
	}
}
