package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"runtime"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// CleanCopy writes a snapshot of d to the new directory dir, verifies its tables, and returns its state. The snapshot
// is meant to be stored outside the cluster, so its files contain no trace of the backup journal, the settings of
// backups or of a migration, or earlier passwords. They contain compacted history only if keepCompacted is set.
//
// A table of key versions is taken as it is if nothing in it must be left out. Otherwise it is filtered: its remaining
// versions are written to a new table on the same level. All other records, such as leases and users, are read through
// Pebble and written to new tables.
//
// A blob file is included with the tables that refer to it. A filtered table stores the values instead of references.
func (e *Engine) CleanCopy(
	ctx context.Context, d *Database, dir string, keepCompacted bool, progress func(percent int),
) (st *State, err error) {
	c := &copier{e: e, ctx: ctx, options: e.TableOptions(d), compacted: -1, next: 1, copied: newManifest()}
	c.from, c.to = e.FS.PathJoin(dir, "source"), e.FS.PathJoin(dir, SnapshotDB)
	if err := e.FS.MkdirAll(c.to, 0o700); err != nil {
		return nil, err
	}
	if e.CopiesFiles() { // the checkpoint is a copy, and must leave room for the member's next snapshot
		fs, _ := storefs.Files(e.FS)
		if err := fsys.CheckSpace(fs, dir, 2*LiveBytes(d.DB.Metrics())); err != nil {
			return nil, err
		}
	}
	err = e.WithCheckpoint(d, c.from, func(r *Checkpoint) (err error) {
		c.db = r.DB
		if st, err = ReadState(r, nil); err != nil {
			return err
		}
		migration, err := ReadMigration(r)
		if err = cmp.Or(err, c.index.load(r)); err != nil {
			return err
		}
		if migration.Last.Revision > st.Current { // the copy lacks the record that marks this revision as unfinished
			return errors.New("a migration from etcd has copied only a part of a revision; try again, or use etcd's format")
		}
		if !keepCompacted {
			c.compacted = st.Compacted
		}
		if err := c.plan(); err != nil {
			return err
		}
		c.planBlobFiles()
		return c.copyTables(progress)
	})
	if err == nil {
		err = c.copied.write(e.FS, c.to, c.next)
	}
	if err != nil {
		return nil, err
	}
	return e.snapshotState(c.to) // this also proves that Pebble accepts the manifest
}

// copier is the state of one call of [Engine.CleanCopy].
type copier struct {
	e         *Engine
	ctx       context.Context
	db        *pebble.DB // a checkpoint in the directory from
	from, to  string
	index     Index
	options   sstable.WriterOptions
	compacted int64 // the history before this revision is left out
	tables    []*copiedTable
	original  Manifest // of db
	copied    Manifest // of the copy
	next      uint64   // the first unused file number
}

// copiedTable describes an SSTable that [Engine.CleanCopy] copies. If the table is rewritten to leave out records, the
// size and bounds become those of the new table. The size is then 0 if no record was left.
type copiedTable struct {
	tableInfo
	deletes bool // the table may have tombstones or range deletions
	filter  bool // the table may have records that must be left out
	covered bool // a range deletion overlaps the table's versions
}

func (c *copier) source(t *copiedTable) string {
	return c.e.FS.PathJoin(c.from, t.Name())
}

func (c *copier) target(t *copiedTable) string {
	return c.e.FS.PathJoin(c.to, fileName(t.number, tableSuffix))
}

// isVersioned reports whether a Pebble key holds a version of a client's key, or its entry in the keys-only index.
// Index entries count only if that index is completely built.
func (c *copier) isVersioned(key []byte) bool {
	versions, _ := mvcc.VersionBounds()
	index, _ := mvcc.IndexBounds()
	return bytes.HasPrefix(key, versions) || c.index.Complete() && bytes.HasPrefix(key, index)
}

// plan lists the SSTables to copy, and marks those that must be rewritten to drop records such as compacted key
// versions. It finds these versions by scanning the database. Versions that are deleted but still on disk are invisible
// to the scan, so it also reads the tombstones.
func (c *copier) plan() error {
	levels, err := c.db.SSTables(pebble.WithProperties())
	if err != nil {
		return err
	}
	if c.original, err = c.e.ReadManifest(c.from); err != nil {
		return err
	}
	for _, info := range slices.Concat(levels...) {
		t := &copiedTable{tableInfo: c.original.tables[uint64(info.FileNum)]}
		first, last := info.Smallest.UserKey, info.Largest.UserKey
		t.deletes = info.Virtual || info.Properties.NumDeletions > 0
		t.filter = info.Virtual || info.Properties.NumRangeDeletions > 0 || !c.isVersioned(first) || first[0] != last[0]
		c.tables, c.next = append(c.tables, t), max(c.next, t.number+1)
	}
	for _, t := range c.tables {
		if t.deletes {
			if err := c.markDeleted(t); err != nil {
				return err
			}
		}
	}
	if c.compacted <= 0 {
		return nil
	}
	markVersion, markEntry := c.marker(), c.marker()
	return mvcc.VisitCompacted(c.ctx, c.db, c.compacted, c.index.Complete(), func(key []byte) {
		markVersion(mvcc.ToVersionKey(key))
		markEntry(mvcc.ToIndexKey(key))
	})
}

// planBlobFiles lists the blob files to link. If history is left out, a blob file qualifies only if each of its values
// belongs to a linked table. The tables that refer to any other blob file are marked for rewriting.
func (c *copier) planBlobFiles() {
	linked := map[uint64]uint64{} // bytes of values, by the ID of their blob file
	hasOthers := func(r blobReference) bool { return linked[r.id] != c.original.blobs[r.id].valueBytes }
	for again := true; again; {
		clear(linked)
		for _, t := range c.tables {
			if !t.filter {
				for _, r := range t.references {
					linked[r.id] += r.valueBytes
				}
			}
		}
		again = false
		for _, t := range c.tables {
			if c.compacted > 0 && !t.filter && slices.ContainsFunc(t.references, hasOthers) {
				t.filter, again = true, true
			}
		}
	}
	for id := range linked {
		b := c.original.blobs[id]
		c.copied.blobs[id], c.next = b, max(c.next, b.file+1)
	}
}

// marker returns a function that takes a Pebble key and flags every SSTable that may contain it as needing a rewrite.
// Keys must be passed in ascending order.
func (c *copier) marker() func(key []byte) {
	var next []byte // keys before this one can only be in marked tables
	return func(key []byte) {
		if bytes.Compare(key, next) < 0 {
			return
		}
		next = []byte{0xff}
		for _, t := range c.tables {
			if first := t.Smallest.UserKey; bytes.Compare(first, key) <= 0 {
				t.filter = t.filter || bytes.Compare(key, t.Largest.UserKey) <= 0
			} else if !t.filter && bytes.Compare(first, next) < 0 {
				next = first
			}
		}
	}
}

// markDeleted finds the SSTables that may hold records deleted by t, and marks them for rewriting. The database copy
// omits t's range deletions and its tombstones for compacted key versions, so the deleted records would reappear if
// those tables were copied unchanged.
func (c *copier) markDeleted(t *copiedTable) error {
	if c.compacted > 0 {
		mark := c.marker()
		err := c.scan(t, func(key pebble.InternalKey, _ pebble.LazyValue) error {
			if !isSet(key) && mvcc.IsBefore(key.UserKey, c.compacted) {
				mark(key.UserKey)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	file, err := c.e.OpenTable(c.source(t))
	if err != nil {
		return err
	}
	defer closeQuietly(file)
	it, err := file.NewRawRangeDelIter(c.ctx, sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil || it == nil {
		return err
	}
	defer it.Close()
	s, err := it.First()
	for ; s != nil; s, err = it.Next() {
		if !c.isVersioned(s.Start) { // the store never deletes a range that spans keyspaces
			continue
		}
		for _, u := range c.tables {
			older := u.SmallestSeqNum <= max(s.LargestSeqNum(), t.SmallestSeqNum)
			if older && bytes.Compare(u.Smallest.UserKey, s.End) < 0 && bytes.Compare(s.Start, u.Largest.UserKey) <= 0 {
				u.filter, u.covered = true, true
			}
		}
	}
	return err
}

func isSet(key pebble.InternalKey) bool {
	return key.Kind() == pebble.InternalKeyKindSet || key.Kind() == pebble.InternalKeyKindSetWithDelete
}

// scan visits the key versions and keys-only index entries in the SSTable t, including Pebble's tombstones for them.
// visit must not read a value that is in a blob file.
func (c *copier) scan(t *copiedTable, visit func(pebble.InternalKey, pebble.LazyValue) error) (err error) {
	file, err := c.e.OpenTable(c.source(t))
	if err != nil {
		return err
	}
	defer closeQuietly(file)
	var buffers block.BufferPool // without it, Pebble allocates memory for each block
	opt := sstable.IterOptions{ReaderProvider: sstable.MakeTrivialReaderProvider(file.Reader)}
	opt.Env.Block.BufferPool, opt.BlobContext = &buffers, c.e.newBlobReader(c.from, c.original).For(t.tableInfo)
	defer buffers.Release()
	if t.SmallestSeqNum == t.LargestSeqNum { // only the manifest has the sequence number of an ingested table
		opt.Transforms.SyntheticSeqNum = sstable.SyntheticSeqNum(t.LargestSeqNum)
	}
	it, err := file.NewPointIter(c.ctx, opt)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, it.Error(), it.Close()) }()
	first, _ := mvcc.IndexBounds()
	for kv := it.SeekGE(slices.MaxFunc([][]byte{first, t.Smallest.UserKey}, bytes.Compare), 0); kv != nil; kv = it.Next() {
		if n := bytes.Compare(kv.K.UserKey, t.Largest.UserKey); n > 0 || n == 0 && t.Largest.IsExclusiveSentinel() {
			break // a virtual table is only a part of its file
		}
		if c.isVersioned(kv.K.UserKey) {
			err = visit(kv.K, kv.LazyValue())
		}
		if err = cmp.Or(err, c.ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// copyTables moves or rewrites all files into the target directory, and lists the tables in c.copied.
func (c *copier) copyTables(progress func(percent int)) error {
	var need int64
	for _, t := range c.tables {
		if t.filter {
			need += 2 * c.original.sizeWithValues(t.tableInfo) // the member must keep room for its own writes
		}
	}
	fs, _ := storefs.Files(c.e.FS)
	if err := fsys.CheckSpace(fs, c.to, need); err != nil {
		return err
	}
	var others []*copiedTable
	g, ctx := errgroup.WithContext(c.ctx)
	g.SetLimit(min(max(runtime.GOMAXPROCS(0)/2, 2), 4))
	c.ctx = ctx
	g.Go(func() (err error) {
		others, err = c.writeOthers()
		return err
	})
	var unchanged []string
	keep := func(name string) {
		unchanged = append(unchanged, name)
		g.Go(func() error {
			return c.e.verifyFile(c.e.FS.PathJoin(c.from, name), func(int) error { return ctx.Err() })
		})
	}
	done, files := 0, len(c.tables)+len(c.copied.blobs)
	for _, t := range c.tables {
		progress(100 * done / files)
		done++
		if t.filter {
			g.Go(func() error { return c.filter(t) })
		} else {
			keep(t.Name())
		}
	}
	for _, b := range c.copied.blobs {
		progress(100 * done / files)
		done++
		keep(b.name())
	}
	err := g.Wait()
	for _, name := range unchanged { // move them only now, when nothing reads the checkpoint any more
		err = cmp.Or(err, c.e.FS.Rename(c.e.FS.PathJoin(c.from, name), c.e.FS.PathJoin(c.to, name)))
	}
	for _, t := range append(c.tables, others...) {
		if t.size > 0 {
			c.copied.tables[t.number] = t.tableInfo
		}
	}
	return err
}

// filter rewrites the SSTable t without the records that [Engine.CleanCopy] omits. Dropping a tombstone is safe,
// because every table that may hold the deleted record is rewritten too.
func (c *copier) filter(t *copiedTable) (err error) {
	view, err := c.db.NewIter(nil)
	if err != nil {
		return err
	}
	values, err := c.db.NewIter(nil) // unlike a blobReader, it has a cache
	if err != nil {
		return errors.Join(err, view.Close())
	}
	out := tableCopy{c: c, table: t}
	var buf []byte
	var reader mvcc.ScanValues
	err = c.scan(t, func(key pebble.InternalKey, lazy pebble.LazyValue) error {
		keep := !mvcc.IsBefore(key.UserKey, c.compacted)
		if isSet(key) && (!keep || t.covered) {
			if buf = append(buf[:0], key.UserKey...); c.index.Complete() {
				mvcc.ToIndexKey(buf)
			}
			keep = mvcc.IsRetained(view, buf, c.compacted)
		}
		if err := view.Error(); err != nil || !keep {
			return err
		}
		var value []byte
		var err error
		switch {
		case lazy.Fetcher == nil || lazy.Fetcher.BlobFileID == 0:
			value, _, err = lazy.Value(nil)
		case values.SeekGE(key.UserKey) && bytes.Equal(values.Key(), key.UserKey):
			value, err = reader.Value(values)
		default:
			return values.Error() // a newer table deletes the version
		}
		if err != nil {
			return err
		}
		return out.add(key, value)
	})
	return cmp.Or(err, view.Close(), reader.Close(), values.Close(), out.finish())
}

// writeOthers copies leases, users and the other records that are neither key versions nor index entries to new
// SSTables in Pebble's lowest level.
func (c *copier) writeOthers() (tables []*copiedTable, err error) {
	const lastLevel = 6
	out := tableCopy{table: &copiedTable{}}
	var space byte
	var size int
	err = mvcc.VisitPortable(c.db, c.compacted, func(key, value []byte) error {
		if key[0] != space || size >= TableBytes {
			if err := cmp.Or(out.finish(), c.ctx.Err()); err != nil {
				return err
			}
			out = tableCopy{c: c, table: &copiedTable{tableInfo: tableInfo{level: lastLevel, number: c.next}}}
			tables, space, size = append(tables, out.table), key[0], 0
			c.next++
		}
		size += len(key) + len(value)
		return out.add(pebble.MakeInternalKey(key, 0, pebble.InternalKeyKindSet), value)
	})
	return tables, cmp.Or(err, out.finish())
}

// tableCopy writes one SSTable for [Engine.CleanCopy]. It creates the file when the first record is added.
type tableCopy struct {
	c     *copier
	table *copiedTable
	w     sstable.RawWriter
}

func (t *tableCopy) add(key pebble.InternalKey, value []byte) error {
	if t.w == nil {
		f, err := t.c.e.FS.Create(t.c.target(t.table), vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		buffered := newTableWriter(f, func() bool { return false })
		t.w = sstable.NewRawWriter(objstorageprovider.NewFileWritable(buffered), t.c.options)
	}
	return t.w.Add(key, value, false)
}

// finish closes the file, and sets the size and the bounds of t.table.
func (t *tableCopy) finish() error {
	w := t.w
	if t.w, t.table.size, t.table.references = nil, 0, nil; w == nil {
		return nil
	}
	if err := w.Close(); err != nil {
		return err
	}
	m, err := w.Metadata()
	if err == nil {
		t.table.size, t.table.Smallest, t.table.Largest = m.Size, m.SmallestPoint.Clone(), m.LargestPoint.Clone()
	}
	return err
}
