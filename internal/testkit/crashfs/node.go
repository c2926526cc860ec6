package crashfs

import (
	"cmp"
	"io/fs"
	"slices"
)

// SectorSize is the size of a sector in bytes. A crash keeps or loses a sector as a unit, except in mode [Torn].
const SectorSize = 512

// node is a file or a directory. It is guarded by FS.mu.
type node struct {
	dir  bool
	mode fs.FileMode
	mod  int64 // FS.clock at the last change

	// For a file: its contents as a reader sees them, its contents on disk, and the writes
	// that are not synced yet.
	data    content
	durable content
	writes  []extent

	// For a directory: its entries as a reader sees them and its entries on disk, both sorted
	// by name, and the changes that are not synced yet.
	names        []dirent
	durableNames []dirent
	changes      []change
}

// dirent is a name in a directory.
type dirent struct {
	name string
	node *node
}

// change is an unsynced update of a directory's entries. Each dirent binds a name to a node, or removes the name if the
// node is nil. A rename within a directory has two dirents.
type change struct {
	set []dirent
	id  int64 // ascending over the whole FS
	// For a rename between two directories, other is the second directory. It has a change
	// with the same id; either both changes survive a crash or neither.
	other *node
}

func find(list []dirent, name string) (int, bool) {
	return slices.BinarySearchFunc(list, name, func(d dirent, name string) int { return cmp.Compare(d.name, name) })
}

func lookup(list []dirent, name string) *node {
	if i, ok := find(list, name); ok {
		return list[i].node
	}
	return nil
}

// bind adds d to the sorted list, replacing any entry with the same name, and returns the
// list. If d.node is nil, bind removes the entry instead.
func bind(list []dirent, d dirent) []dirent {
	i, ok := find(list, d.name)
	switch {
	case ok && d.node == nil:
		return slices.Delete(list, i, i+1)
	case ok:
		list[i].node = d.node
		return list
	case d.node == nil:
		return list
	}
	return slices.Insert(list, i, d)
}

// apply changes the entries of the directory n, and records c as not yet synced.
func (n *node) apply(c change) {
	for _, d := range c.set {
		n.names = bind(n.names, d)
	}
	n.changes = append(n.changes, c)
}

// writeAt makes an unsynced write.
func (n *node) writeAt(p []byte, off int64) {
	w := extent{off, slices.Clone(p)}
	n.data.write(w)
	n.writes = append(n.writes, w)
}

// sync makes all changes durable, except those that a failed sync has lost.
func (n *node) sync() {
	for _, w := range n.writes {
		n.durable.write(w)
	}
	n.writes = nil
	if len(n.changes) > 0 {
		n.syncNames(n.changes[len(n.changes)-1].id)
	}
}

// syncNames makes this directory's changes durable, up to and including change id. A rename across directories also
// syncs the other directory up to that rename.
func (n *node) syncNames(id int64) {
	k := 0
	for k < len(n.changes) && n.changes[k].id <= id {
		k++
	}
	done := n.changes[:k]
	n.changes = n.changes[k:]
	for _, c := range done {
		for _, d := range c.set {
			n.durableNames = bind(n.durableNames, d)
		}
		if c.other != nil {
			c.other.syncNames(c.id)
		}
	}
}

// lose simulates a failed sync: the unsynced writes can still be read, but will
// never reach the disk.
func (n *node) lose() {
	n.writes = nil
}
