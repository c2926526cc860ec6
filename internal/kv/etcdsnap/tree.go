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

// pagesFor returns the number of pages that size bytes take.
func pagesFor(size int) int { return (size + pageLen - 1) / pageLen }

// appendHeader appends the header of a page with count elements. size includes the header, and may span several pages.
func appendHeader(dst []byte, id uint64, flags uint16, count, size int) []byte {
	dst = binary.NativeEndian.AppendUint64(dst, id)
	dst = binary.NativeEndian.AppendUint16(dst, flags)
	dst = binary.NativeEndian.AppendUint16(dst, uint16(count))
	return binary.NativeEndian.AppendUint32(dst, uint32(pagesFor(size)-1))
}

// begin starts the next page in w.buf.
func (w *pageWriter) begin(flags uint16, count, size int) (id uint64) {
	id, w.next = w.next, w.next+uint64(pagesFor(size))
	w.buf = appendHeader(w.buf[:0], id, flags, count, size)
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
	value    []byte // ignored while pages are only counted
	flags    uint32

	child uint64 // in a branch
}

func (e element) size() int { return elementLen + len(e.key) + e.valueLen }

// level holds the elements of the page that is being filled at one level of the B+tree.
type level struct {
	elements []element
	size     int
}

func (l *level) add(e element) { l.elements, l.size = append(l.elements, e), l.size+e.size() }

// fits reports whether e can be added without making the page longer.
func (l *level) fits(e element) bool { return pagesFor(l.size+e.size()) == pagesFor(l.size) }

// appendElements appends the part of a leaf page or a branch page that follows its header.
func (l *level) appendElements(dst []byte, flags uint16) []byte {
	offset := len(l.elements) * elementLen // from an element to its key
	for _, e := range l.elements {
		if flags == leafFlag {
			dst = binary.NativeEndian.AppendUint32(dst, e.flags)
		}
		dst = binary.NativeEndian.AppendUint32(dst, uint32(offset))
		dst = binary.NativeEndian.AppendUint32(dst, uint32(len(e.key)))
		if flags == leafFlag {
			dst = binary.NativeEndian.AppendUint32(dst, uint32(e.valueLen))
		} else {
			dst = binary.NativeEndian.AppendUint64(dst, e.child)
		}
		offset += len(e.key) + e.valueLen - elementLen
	}
	for _, e := range l.elements {
		dst = append(append(dst, e.key...), e.value...)
	}
	return dst
}

// minElements is the minimum number of elements in any page but the last leaf. A branch page with fewer elements passes
// Tx.Check, but bbolt panics when a key below that page is deleted.
const minElements = 2

// tree builds a B+tree from elements in ascending order. It writes each page before its parent, so it holds only one
// page of each level.
type tree struct {
	w      *pageWriter
	levels []level // the leaves first
	data   []byte  // the keys and values of the pending leaf
}

func newTree(w *pageWriter) *tree { return &tree{w: w, levels: []level{{size: pageHeaderLen}}} }

// put adds a copy of an element to the leaves.
func (t *tree) put(e element) {
	if l := &t.levels[0]; len(l.elements) >= minElements && !l.fits(e) {
		t.flush(0)
		t.data = t.data[:0]
	}
	if e.key = t.keep(e.key); t.w.out != nil {
		e.value = t.keep(e.value)
	}
	t.levels[0].add(e)
}

// keep returns a copy of b that is valid until the pending leaf is written.
func (t *tree) keep(b []byte) []byte {
	t.data = append(t.data, b...)
	return t.data[len(t.data)-len(b):]
}

// flush writes the pending page of one level of the B+tree, and adds it to its parent.
func (t *tree) flush(depth int) {
	e := element{key: bytes.Clone(t.levels[depth].elements[0].key)}
	e.child = t.writePage(depth)
	parent := depth + 1
	if parent == len(t.levels) {
		t.levels = append(t.levels, level{size: pageHeaderLen})
	}
	if l := &t.levels[parent]; len(l.elements) > minElements && !l.fits(e) {
		// Move the last element to the next page, in case nothing follows e. bbolt needs at least two in each branch
		// page.
		moved := l.elements[len(l.elements)-1]
		l.elements, l.size = l.elements[:len(l.elements)-1], l.size-moved.size()
		t.flush(parent)
		t.levels[parent].add(moved)
	}
	t.levels[parent].add(e)
}

// finish writes the remaining pages, and returns the ID of the root.
func (t *tree) finish() uint64 {
	for depth := 0; depth < len(t.levels)-1; depth++ {
		t.flush(depth)
	}
	return t.writePage(len(t.levels) - 1)
}

// finishBucket is like finish, but returns the element for the list of buckets. As in bbolt, a small bucket is stored
// inside that element.
func (t *tree) finishBucket(name string) element {
	e := element{key: []byte(name), value: make([]byte, bucketHeaderLen), valueLen: bucketHeaderLen, flags: bucketFlag}
	if l := t.levels[0]; len(t.levels) == 1 && l.size <= pageLen/4 {
		e.value = l.appendElements(appendHeader(e.value, 0, leafFlag, len(l.elements), l.size), leafFlag)
		e.valueLen += l.size
	} else {
		binary.NativeEndian.PutUint64(e.value, t.finish())
	}
	return e
}

func (t *tree) writePage(depth int) (id uint64) {
	w, l, flags := t.w, t.levels[depth], uint16(branchFlag)
	t.levels[depth] = level{elements: l.elements[:0], size: pageHeaderLen}
	if depth == 0 {
		flags = leafFlag
	}
	if id = w.begin(flags, len(l.elements), l.size); w.out != nil {
		w.buf = l.appendElements(w.buf, flags)
		w.end()
	}
	return id
}
