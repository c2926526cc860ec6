package crashfs

import (
	"slices"
	"sort"
)

// extent is a range of bytes in a file. Its data is never changed, so files and copies of the disk can share it.
type extent struct {
	off  int64
	data []byte
}

func (e extent) end() int64 { return e.off + int64(len(e.data)) }

// content holds a file's bytes as extents. Copies of a disk share the extents' data, which makes copying cheap.
type content struct {
	extents []extent // sorted, and without overlaps; the gaps read as zeros
	size    int64
}

func (c *content) clone() content { return content{slices.Clone(c.extents), c.size} }

// after returns the index of the first extent that ends after off.
func (c *content) after(off int64) int {
	return sort.Search(len(c.extents), func(i int) bool { return c.extents[i].end() > off })
}

// write replaces the bytes in the range of e, and extends the file up to the end of e.
func (c *content) write(e extent) {
	c.size = max(c.size, e.end())
	if len(e.data) == 0 {
		return
	}
	i, j := c.after(e.off), c.after(e.end())
	parts := make([]extent, 0, 3)
	if i < len(c.extents) && c.extents[i].off < e.off {
		old := c.extents[i]
		parts = append(parts, extent{old.off, old.data[:e.off-old.off]})
	}
	parts = append(parts, e)
	if j < len(c.extents) && c.extents[j].off < e.end() {
		old := c.extents[j]
		parts = append(parts, extent{e.end(), old.data[e.end()-old.off:]})
		j++
	}
	c.extents = slices.Replace(c.extents, i, j, parts...)
}

// readAt copies the data at offset off into p, and returns the number of bytes copied.
func (c *content) readAt(p []byte, off int64) int {
	p = p[:max(0, min(int64(len(p)), c.size-off))]
	done := int64(0)
	for _, e := range c.extents[c.after(off):] {
		if e.off >= off+int64(len(p)) {
			break
		}
		start := max(e.off-off, 0)
		clear(p[done:start])
		done = start + int64(copy(p[start:], e.data[max(off-e.off, 0):]))
	}
	clear(p[done:])
	return len(p)
}

// bytes returns a copy of all bytes.
func (c *content) bytes() []byte {
	b := make([]byte, c.size)
	c.readAt(b, 0)
	return b
}
