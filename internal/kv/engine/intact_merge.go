package engine

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// findTables returns a cursor for each table of the database at path, sorted by its lower bound. If it succeeds,
// the caller must close s.blobs.
func (s *salvager) findTables(path string) ([]*cursor, error) {
	disk := s.engine.FS
	names, err := disk.List(path)
	if err != nil {
		return nil, err
	}
	manifest, listErr := s.engine.ReadManifest(path)
	if listErr != nil && !IsDamage(listErr) {
		return nil, listErr
	}
	if listErr != nil {
		s.lose(everything, listErr) // a table may be missing
	}
	s.blobs = s.engine.newBlobReader(path, manifest)
	var tables []*cursor
	complete := listErr == nil
	for _, t := range manifest.sortedTables() {
		name := t.Name()
		i := slices.Index(names, name)
		if i < 0 && listErr != nil {
			continue // a lost record of the manifest may have removed the table
		}
		c := &cursor{path: disk.PathJoin(path, name), bounds: span{t.Smallest.UserKey, t.Largest.UserKey}, lose: s.lose}
		c.blobs = s.blobs.For(t)
		if t.SmallestSeqNum == t.LargestSeqNum {
			c.seq = t.LargestSeqNum
		}
		if tables, complete = append(tables, c), complete && i >= 0; i >= 0 {
			names = slices.Delete(names, i, i+1)
		}
	}
	// If the manifest is damaged or a listed table is missing, also read the unlisted tables. They are normally
	// obsolete, but if the end of the manifest is lost, they may have replaced listed tables.
	for _, name := range names {
		if !complete && strings.HasSuffix(name, ".sst") {
			blobs := s.blobs.For(tableInfo{})
			tables = append(tables, &cursor{path: disk.PathJoin(path, name), bounds: everything, lose: s.lose, blobs: blobs})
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
				if err := cmp.Or(s.visitRecord(c, deleting, visit), ctx.Err()); err != nil {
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
func (s *salvager) visitRecord(c *cursor, deleting []*cursor, visit func(key, value []byte) error) error {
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
	value, _, err := c.value.Value(nil)
	if err == nil {
		return visit(c.key.UserKey, value)
	}
	versions, _ := mvcc.VersionBounds()
	user, _, r, ok := mvcc.SplitVersion(c.key.UserKey, nil)
	if err = readError(c.path, err); !ok || !IsDamage(err) || !bytes.HasPrefix(c.key.UserKey, versions) {
		key := bytes.Clone(c.key.UserKey)
		return c.loseIfDamage(span{key, key}, err)
	}
	s.noteDamage(err)
	s.noteMissing(user, r)
	return nil
}
