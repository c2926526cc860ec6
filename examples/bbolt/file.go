package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/musterhq/muster/statemachine"
)

const (
	dbFile       = "store.db"
	restoredFile = "restored.db" // becomes dbFile when it is complete

	// mapBytes is the address space reserved for mapping the file; it uses no memory. It is large because bbolt waits
	// for all read transactions before remapping, which would block Apply while a snapshot is being written.
	mapBytes = min(64<<30, math.MaxInt/4)

	// syncBytes is the number of bytes to write between syncs. It keeps each sync short, because on many file systems
	// syncing one file also delays syncs of the Raft log.
	syncBytes = 4 << 20
)

// openDB opens or creates a database, and reads all of it. If the error is ErrDamaged, the node
// moves the file aside, and rebuilds the state from a snapshot and the log.
func openDB(name string) (db *bolt.DB, h header, err error) {
	err = catchDamage(func() (err error) {
		db, err = bolt.Open(name, 0o600, &bolt.Options{InitialMmapSize: mapBytes, Timeout: time.Second})
		if _, system := errors.AsType[syscall.Errno](err); system || errors.Is(err, bolterrors.ErrTimeout) {
			return err
		} else if err != nil {
			return fmt.Errorf("%w: %w", statemachine.ErrDamaged, err)
		}
		db.AllocSize = 1 << 20 // the file grows in steps of this size
		empty := false
		err = db.View(func(tx *bolt.Tx) (err error) {
			if first, _ := tx.Cursor().First(); first == nil {
				empty = true
			} else if h, err = verify(context.Background(), tx); err != nil {
				return err
			}
			return checkPages(tx)
		})
		if err == nil && empty {
			err = db.Update(createBuckets)
		}
		return err
	})
	if err == nil {
		return db, h, nil
	}
	if db != nil {
		err = errors.Join(err, db.Close())
	}
	return nil, header{}, fmt.Errorf("open %s: %w", name, err)
}

func createBuckets(tx *bolt.Tx) error {
	if _, err := tx.CreateBucket(dataBucket); err != nil {
		return err
	}
	b, err := tx.CreateBucket(headerBucket)
	if err != nil {
		return err
	}
	return b.Put(headerKey, header{}.encode())
}

// verify compares the data with the hash in the header, because bbolt has no checksums of its own
// for keys and values.
func verify(ctx context.Context, tx *bolt.Tx) (h header, err error) {
	err = catchDamage(func() (err error) {
		if h, err = readHeader(tx); err != nil {
			return err
		}
		var sum uint64
		data := tx.Bucket(dataBucket)
		err = data.ForEach(func(key, _ []byte) error {
			sum += hashPair(key, data.Get(key)) // Get also reads the keys in the inner pages of the tree
			return ctx.Err()
		})
		if err == nil && sum != h.hash {
			err = fmt.Errorf("%w: the data has the hash %016x, want %016x", statemachine.ErrDamaged, sum, h.hash)
		}
		return err
	})
	return h, err
}

// checkPages checks that each page is either in use or in the list of free pages.
func checkPages(tx *bolt.Tx) (err error) {
	// Validate the page sizes first, because tx.Check would run out of memory on a page that claims to be huge.
	pages := int(tx.Size() / int64(tx.DB().Info().PageSize))
	for id := 0; id < pages; id++ {
		page, err := tx.Page(id)
		if err != nil {
			return err
		}
		if page.Type != "free" {
			if id += page.OverflowCount; id >= pages {
				return fmt.Errorf("%w: page %d extends beyond the end of the file", statemachine.ErrDamaged, page.ID)
			}
		}
	}
	for cause := range tx.Check(bolt.WithKVStringer(lengths{})) {
		err = fmt.Errorf("%w: %w", statemachine.ErrDamaged, cause)
	}
	return err
}

// lengths formats keys and values for the errors of bbolt's Tx.Check. It prints only their lengths, because a damaged
// key may extend beyond the end of the file. Reading that key would crash the program: Check runs in its own goroutine,
// where catchDamage can't recover.
type lengths struct{}

func (lengths) KeyToString(b []byte) string   { return fmt.Sprint(len(b), " bytes") }
func (lengths) ValueToString(b []byte) string { return fmt.Sprint(len(b), " bytes") }

// catchDamage calls f. On a damaged page bbolt panics or reads beyond the end of the file;
// catchDamage returns ErrDamaged instead.
func catchDamage(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", statemachine.ErrDamaged, p)
		}
	}()
	return f()
}

// writeCompact copies all buckets of src to a new database. It gives up when ctx ends.
//
// Tx.WriteTo would copy the free pages too. A file of bbolt never shrinks, so snapshots would stay as large as the store
// has ever been, and deleting keys would not help when the disk is full. bolt.Compact can't be used either: it opens its
// own transaction, which would see the commands applied after src began.
func writeCompact(ctx context.Context, name string, src *bolt.Tx) error {
	db, err := bolt.Open(name, 0o600, &bolt.Options{NoGrowSync: true}) // the file grows only as far as it is written
	if err != nil {
		return err
	}
	err = src.ForEach(func(name []byte, b *bolt.Bucket) error { return copyBucket(ctx, db, [][]byte{name}, b) })
	return errors.Join(err, db.Close())
}

// copyBucket copies src, with its sequence and its nested buckets, to the bucket at path in db. It commits after every
// syncBytes.
func copyBucket(ctx context.Context, db *bolt.DB, path [][]byte, src *bolt.Bucket) (err error) {
	var nested [][]byte
	c := src.Cursor()
	key, value := c.First()
	for more := true; more && err == nil; more = key != nil {
		err = db.Update(func(tx *bolt.Tx) error {
			dst, err := tx.CreateBucketIfNotExists(path[0])
			for i := 1; err == nil && i < len(path); i++ {
				dst, err = dst.CreateBucketIfNotExists(path[i])
			}
			if err != nil {
				return err
			}
			dst.FillPercent = 1 // the keys arrive in order
			err = dst.SetSequence(src.Sequence())
			for size := 0; err == nil && key != nil && size < syncBytes; key, value = c.Next() {
				if value == nil && src.Bucket(key) != nil {
					nested = append(nested, key)
				} else {
					size, err = size+len(key)+len(value), dst.Put(key, value)
				}
			}
			return cmp.Or(err, ctx.Err())
		})
	}
	for i := 0; err == nil && i < len(nested); i++ {
		err = copyBucket(ctx, db, append(path, nested[i]), src.Bucket(nested[i]))
	}
	return err
}

// writeFile copies content to a file, which it syncs after every syncBytes and at the end.
func writeFile(name string, content io.Reader) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	for n := int64(syncBytes); n == syncBytes && err == nil; {
		if n, err = io.Copy(f, io.LimitReader(content, syncBytes)); err == nil {
			err = f.Sync()
		}
	}
	return errors.Join(err, f.Close())
}

// rename renames a file within its directory, and makes the new name durable.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
