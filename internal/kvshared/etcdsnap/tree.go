package etcdsnap

import (
	"bytes"
	"encoding/binary"
	"hash/fnv"
	"io"
)

// These constants describe further parts of bbolt's format; see internal/common in bbolt.
const (
	pageLen      = 4096
	metaFlag     = 4
	freelistFlag = 0x10
	bucketFlag   = 1 // of a leaf's element whose value is a bucket
	boltVersion  = 2
	freelistPage = 2 // follows the two meta pages
)

// pageWriter writes the pages of a bbolt database one after the other.
type pageWriter struct {
	out  io.Writer // nil: pages are only counted
	next uint64    // ID of the next page
	buf  []byte
	err  error
}

// begin starts a page in w.buf. size includes the header, and may span several pages.
func (w *pageWriter) begin(flags uint16, count, size int) (id uint64) {
	pages := (size + pageLen - 1) / pageLen
	id, w.next = w.next, w.next+uint64(pages)
	w.buf = binary.NativeEndian.AppendUint64(w.buf[:0], id)
	w.buf = binary.NativeEndian.AppendUint16(w.buf, flags)
	w.buf = binary.NativeEndian.AppendUint16(w.buf, uint16(count))
	w.buf = binary.NativeEndian.AppendUint32(w.buf, uint32(pages-1))
	return id
}

// end pads the page in w.buf and writes it.
func (w *pageWriter) end() {
	if w.out != nil && w.err == nil {
		w.buf = append(w.buf, make([]byte, -len(w.buf)&(pageLen-1))...)
		_, w.err = w.out.Write(w.buf)
	}
}

// writeHead writes the first pages of a database that has the given number of pages. root is the ID of the page that
// lists the buckets.
func (w *pageWriter) writeHead(root, pages uint64) {
	for txID := range uint64(2) {
		w.begin(metaFlag, 0, pageLen)
		for _, v := range []uint32{boltMagic, boltVersion, pageLen, 0} {
			w.buf = binary.NativeEndian.AppendUint32(w.buf, v)
		}
		for _, v := range []uint64{root, 0, freelistPage, pages, txID} {
			w.buf = binary.NativeEndian.AppendUint64(w.buf, v)
		}
		sum := fnv.New64a()
		sum.Write(w.buf[pageHeaderLen:])
		w.buf = binary.NativeEndian.AppendUint64(w.buf, sum.Sum64())
		w.end()
	}
	w.begin(freelistFlag, 0, pageLen)
	w.end()
}

// element is an entry of a page.
type element struct {
	key []byte

	valueLen int    // in a leaf
	value    []byte // may be nil while pages are only counted
	flags    uint32

	child uint64 // in a branch
}

func (e element) size() int { return elementLen + len(e.key) + e.valueLen }

// level holds the elements of a page that is not written yet.
type level struct {
	elements []element
	size     int
}

// tree builds a B+tree from elements in ascending order. It writes each page before its parent, so it holds only one
// page of each level.
type tree struct {
	w      *pageWriter
	levels []level // the leaves first
}

// put adds an element to the leaves. The caller must not change its slices afterwards.
func (t *tree) put(e element) { t.add(0, e) }

func (t *tree) add(depth int, e element) {
	if depth == len(t.levels) {
		t.levels = append(t.levels, level{size: pageHeaderLen})
	}
	// As in bbolt, a page has at least two elements. Otherwise large keys would make the tree grow for ever.
	if l := t.levels[depth]; len(l.elements) >= 2 && l.size+e.size() > pageLen {
		t.flush(depth)
	}
	l := &t.levels[depth]
	l.elements, l.size = append(l.elements, e), l.size+e.size()
}

// flush writes the pending page of one level of the B+tree, and adds it to its parent.
func (t *tree) flush(depth int) {
	first := bytes.Clone(t.levels[depth].elements[0].key)
	t.add(depth+1, element{key: first, child: t.writePage(depth)})
}

// finish writes the remaining pages, and returns the ID of the root.
func (t *tree) finish() uint64 {
	if len(t.levels) == 0 {
		t.levels = []level{{size: pageHeaderLen}}
	}
	for depth := 0; depth < len(t.levels)-1; depth++ {
		t.flush(depth)
	}
	return t.writePage(len(t.levels) - 1)
}

func (t *tree) writePage(depth int) (id uint64) {
	w, l, flags := t.w, t.levels[depth], uint16(branchFlag)
	t.levels[depth] = level{elements: l.elements[:0], size: pageHeaderLen}
	if depth == 0 {
		flags = leafFlag
	}
	id = w.begin(flags, len(l.elements), l.size)
	if w.out == nil {
		return id
	}
	offset := len(l.elements) * elementLen // from an element to its key
	for _, e := range l.elements {
		if depth == 0 {
			w.buf = binary.NativeEndian.AppendUint32(w.buf, e.flags)
		}
		w.buf = binary.NativeEndian.AppendUint32(w.buf, uint32(offset))
		w.buf = binary.NativeEndian.AppendUint32(w.buf, uint32(len(e.key)))
		if depth == 0 {
			w.buf = binary.NativeEndian.AppendUint32(w.buf, uint32(e.valueLen))
		} else {
			w.buf = binary.NativeEndian.AppendUint64(w.buf, e.child)
		}
		offset += len(e.key) + e.valueLen - elementLen
	}
	for _, e := range l.elements {
		w.buf = append(append(w.buf, e.key...), e.value...)
	}
	w.end()
	return id
}
