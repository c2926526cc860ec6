package intact

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/kv/internal/engine"
)

// findTables returns a cursor for each table of the database at path, sorted by its lower bound.
func (s *salvager) findTables(path string) ([]*cursor, error) {
	disk := s.engine.FS
	names, err := disk.List(path)
	if err != nil {
		return nil, err
	}
	listed, listErr := s.engine.ListTables(path)
	if listErr != nil && !engine.IsDamage(listErr) {
		return nil, listErr
	}
	if listErr != nil {
		s.lose(everything, listErr) // a table may be missing
	}
	var tables []*cursor
	complete := listErr == nil
	for _, t := range listed {
		name := engine.TableName(t)
		c := &cursor{path: disk.PathJoin(path, name), bounds: span{t.Smallest.UserKey, t.Largest.UserKey}, lose: s.lose}
		if t.SmallestSeqNum == t.LargestSeqNum {
			c.seq = t.LargestSeqNum
		}
		i := slices.Index(names, name)
		if tables, complete = append(tables, c), complete && i >= 0; i >= 0 {
			names = slices.Delete(names, i, i+1)
		}
	}
	// If the manifest is damaged or a listed table is missing, also read the unlisted tables. They are normally
	// obsolete, but if the end of the manifest is lost, they may have replaced listed tables.
	for _, name := range names {
		if !complete && strings.HasSuffix(name, ".sst") {
			tables = append(tables, &cursor{path: disk.PathJoin(path, name), bounds: everything, lose: s.lose})
		}
	}
	slices.SortFunc(tables, func(a, b *cursor) int { return bytes.Compare(a.bounds.from, b.bounds.from) })
	return tables, nil
}

// merge calls visit with the newest readable record of each Pebble key, in order, unless that record is deleted.
// A table is open only while the merge is within its bounds.
func (s *salvager) merge(ctx context.Context, waiting []*cursor, visit func(key, value []byte) error) error {
	var open, deleting []*cursor // open is sorted by the cursors' records, newest first
	defer func() {
		for _, c := range open {
			c.close()
		}
	}()
	insert := func(c *cursor) {
		at, _ := slices.BinarySearchFunc(open, c, func(a, b *cursor) int {
			return cmp.Or(bytes.Compare(a.key.UserKey, b.key.UserKey), cmp.Compare(b.key.SeqNum(), a.key.SeqNum()))
		})
		open = slices.Insert(open, at, c)
	}
	var last []byte
	for len(open)+len(waiting) > 0 {
		var c *cursor
		var ok bool
		var err error
		if len(waiting) > 0 && (len(open) == 0 || bytes.Compare(waiting[0].bounds.from, open[0].key.UserKey) <= 0) {
			c, waiting = waiting[0], waiting[1:]
			ok, err = c.open(s.engine)
			deleting = slices.DeleteFunc(append(deleting, c), func(c *cursor) bool { return len(c.deletions) == 0 })
		} else {
			if c = open[0]; !bytes.Equal(c.key.UserKey, last) {
				last = append(last[:0], c.key.UserKey...)
				if err := cmp.Or(visitRecord(c, deleting, visit), ctx.Err()); err != nil {
					return err
				}
			}
			open = slices.Delete(open, 0, 1)
			ok, err = c.next()
		}
		if err != nil {
			return err
		}
		if ok {
			insert(c)
		}
	}
	return nil
}

// visitRecord calls visit with the record at c, unless it is deleted or its value is damaged.
func visitRecord(c *cursor, deleting []*cursor, visit func(key, value []byte) error) error {
	switch c.key.Kind() {
	case pebble.InternalKeyKindSet, pebble.InternalKeyKindSetWithDelete:
	case pebble.InternalKeyKindDelete, pebble.InternalKeyKindDeleteSized, pebble.InternalKeyKindSingleDelete:
		return nil
	default:
		return fmt.Errorf("%s has a record of the unknown kind %s", c.path, c.key.Kind())
	}
	if slices.ContainsFunc(deleting, func(d *cursor) bool { return d.deletes(c.key) }) {
		return nil
	}
	if c.valueErr != nil {
		key := bytes.Clone(c.key.UserKey)
		return c.loseIfDamage(span{key, key}, c.valueErr)
	}
	return visit(c.key.UserKey, c.value)
}
