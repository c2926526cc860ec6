package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// span is a range of Pebble keys that includes both ends.
type span struct{ from, to []byte }

// everything is the span of all Pebble keys.
var everything = span{nil, []byte{0xff}}

func (s span) contains(key []byte) bool {
	return bytes.Compare(s.from, key) <= 0 && bytes.Compare(key, s.to) <= 0
}

// deletion is a Pebble range deletion. It deletes the records in [from, to) with a sequence number below seq.
type deletion struct {
	from, to []byte
	seq      pebble.SeqNum
}

// cursor reads the records of a table in order, and skips its damaged blocks.
type cursor struct {
	path   string
	bounds span          // everything, if the manifest doesn't list the table
	seq    pebble.SeqNum // of all records, if the table was ingested
	blobs  sstable.TableBlobContext
	lose   func(span, error)

	table     Table
	iter      sstable.Iterator // nil before open and after close
	damaged   []span           // the damaged blocks that the cursor has not passed yet
	deletions []deletion       // sorted; those that the merge has not passed yet

	key   pebble.InternalKey
	value pebble.LazyValue
}

// open moves to the first record of the table. It returns false if there is none.
func (c *cursor) open(e *Engine) (ok bool, err error) {
	if c.table, err = e.OpenTable(c.path); err == nil {
		if err = errors.Join(c.findDamaged(), c.readDeletions()); err != nil {
			_ = c.table.Close() // it was only read
		}
	}
	if err != nil {
		return false, c.loseIfDamage(c.bounds, err)
	}
	return c.seek(nil)
}

// loseIfDamage records the key range s as lost and returns nil if err indicates a damaged file. Otherwise it returns
// err.
func (c *cursor) loseIfDamage(s span, err error) error {
	if err = readError(c.path, err); !IsDamage(err) {
		return err
	}
	c.lose(s, err)
	return nil
}

// findDamaged lists the table's damaged blocks in c.damaged, and records their key ranges as lost.
func (c *cursor) findDamaged() error {
	layout, err := c.table.Layout()
	if err != nil {
		return err
	}
	if !layout.Format.BlockColumnar() {
		return fmt.Errorf("its format %s can't be read in parts", layout.Format)
	}
	from := c.bounds.from
	var buf []byte
	for _, h := range layout.Index {
		index, err := c.table.BlockReader().Read(context.Background(), block.NoReadEnv, nil, h, blockkind.SSTableIndex,
			func(*block.Metadata, []byte) error { return nil })
		if err != nil {
			return err
		}
		data := bytes.Clone(index.BlockData())
		index.Release()
		var it colblk.IndexIter
		if err := it.Init(mvcc.NewComparer(), data, block.NoTransforms); err != nil {
			return err
		}
		for ok := it.First(); ok; ok = it.Next() {
			h, err := it.BlockHandleWithProperties()
			if err != nil {
				return err
			}
			keys := span{from, bytes.Clone(it.Separator())}
			if buf, err = c.table.ReadBlock(buf, h.Handle); err != nil {
				c.damaged = append(c.damaged, keys)
				if err := c.loseIfDamage(keys, err); err != nil {
					return err
				}
			}
			from = keys.to
		}
	}
	return nil
}

// readDeletions reads the table's range deletions into c.deletions.
func (c *cursor) readDeletions() error {
	it, err := c.table.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil || it == nil {
		return err
	}
	defer it.Close()
	s, err := it.First()
	for ; s != nil; s, err = it.Next() {
		c.deletions = append(c.deletions, deletion{bytes.Clone(s.Start), bytes.Clone(s.End), max(s.LargestSeqNum(), c.seq)})
	}
	return err
}

// seek moves to the first readable record at or after key. It returns false if there is none.
func (c *cursor) seek(key []byte) (ok bool, err error) {
	if c.iter != nil {
		_ = c.iter.Close() // it has failed at a damaged block
	}
	transforms := sstable.IterTransforms{SyntheticSeqNum: sstable.SyntheticSeqNum(c.seq)}
	if c.iter, err = c.table.NewIter(transforms, nil, nil, c.blobs); err != nil {
		_ = c.table.Close() // it was only read
		c.iter = nil
		return false, c.loseIfDamage(span{key, c.bounds.to}, err)
	}
	kv := c.iter.SeekGE(key, 0)
	if kv == nil {
		return c.skipDamage()
	}
	c.key, c.value = kv.K, kv.LazyValue()
	return true, nil
}

// next moves to the next readable record. It returns false if there is none.
func (c *cursor) next() (ok bool, err error) {
	kv := c.iter.Next()
	if kv == nil {
		return c.skipDamage()
	}
	c.key, c.value = kv.K, kv.LazyValue()
	return true, nil
}

// skipDamage is called when the table's iterator has stopped. If a damaged block was the cause, skipDamage moves to the
// next readable record. It returns false if there is none.
func (c *cursor) skipDamage() (ok bool, err error) {
	err = c.iter.Error()
	if err != nil && len(c.damaged) > 0 {
		end := c.damaged[0].to
		c.damaged = c.damaged[1:]
		return c.seek(append(bytes.Clone(end), 0))
	}
	c.close()
	if err != nil {
		return false, c.loseIfDamage(c.bounds, err)
	}
	return false, nil
}

// close closes the table, if it is open.
func (c *cursor) close() {
	if c.iter != nil {
		_, _ = c.iter.Close(), c.table.Close() // they were only read
		c.iter = nil
	}
}

// deletes reports whether a range deletion of the table covers a record. Keys must not decrease between calls.
func (c *cursor) deletes(key pebble.InternalKey) bool {
	for len(c.deletions) > 0 && bytes.Compare(c.deletions[0].to, key.UserKey) <= 0 {
		c.deletions = c.deletions[1:]
	}
	return len(c.deletions) > 0 && bytes.Compare(c.deletions[0].from, key.UserKey) <= 0 && key.SeqNum() < c.deletions[0].seq
}
