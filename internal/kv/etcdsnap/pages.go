package etcdsnap

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"

	bolt "go.etcd.io/bbolt"
)

// These errors mean that a file is not a valid snapshot.
var (
	ErrForeign = errors.New("the file is not a snapshot of etcd or muster")
	ErrDamaged = errors.New("damaged snapshot")
)

// Damaged returns an [ErrDamaged] that says where the damage is.
func Damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

// These constants describe bbolt's page layout; see internal/common/page.go in bbolt.
const (
	pageHeaderLen      = 16 // ID (8), flags (2), number of elements (2), overflow (4)
	elementLen         = 16 // in a branch page: offset of the key (4), its length (4), ID of the child (8)
	bucketHeaderLen    = 16 // ID of the root page (8), or 0 if a leaf page follows; sequence number (8)
	maxBucketListPages = 16 // etcd's ten buckets need one or two pages
	branchFlag         = 1
	leafFlag           = 2
	boltMagic          = 0xED0CDAED // follows the header of the first page
)

// Detect reports whether a file that begins with start looks like a bbolt database.
func Detect(start []byte) bool {
	return len(start) >= pageHeaderLen+4 && binary.NativeEndian.Uint32(start[pageHeaderLen:]) == boltMagic
}

// MinSize returns a lower bound for the size in bytes of a bbolt database, given its first bytes. It returns 0 unless
// start contains a valid meta page; see internal/common/meta.go in bbolt.
func MinSize(start []byte) int64 {
	const pageSizeAt, pagesAt, checksumAt = pageHeaderLen + 8, pageHeaderLen + 40, pageHeaderLen + 56
	if !Detect(start) || len(start) < checksumAt+8 {
		return 0
	}
	sum := fnv.New64a()
	sum.Write(start[pageHeaderLen:checksumAt])
	if sum.Sum64() != binary.NativeEndian.Uint64(start[checksumAt:]) {
		return 0
	}
	return max(0, int64(binary.NativeEndian.Uint32(start[pageSizeAt:]))*int64(binary.NativeEndian.Uint64(start[pagesAt:])))
}

// checkPages checks that the pages of each bucket form a tree inside the file. bbolt
// would follow a cycle until it runs out of memory. Its own Tx.Check is not safe for
// damaged files, because it runs in a goroutine that a memory fault can crash.
// checkPages returns the number of entries in all pages.
func checkPages(ctx context.Context, tx *bolt.Tx, f io.ReaderAt, size int64) (entries int64, err error) {
	if tx.Size() > size {
		return 0, Damaged("the file is incomplete: it has %d of %d bytes", size, tx.Size())
	}
	pageSize := int64(tx.DB().Info().PageSize)
	seen := make([]bool, tx.Size()/pageSize)
	checkTree := func(name []byte, b *bolt.Bucket) error {
		if b.Root() == 0 { // a small bucket, which is stored inside its parent
			return nil
		}
		header := make([]byte, pageHeaderLen)
		for stack := []uint64{uint64(b.Root())}; len(stack) > 0; {
			id := stack[len(stack)-1]
			stack = stack[:len(stack)-1]
			if id >= uint64(len(seen)) || seen[id] {
				return Damaged("invalid reference to page %d", id)
			}
			seen[id] = true
			if _, err := f.ReadAt(header, int64(id)*pageSize); err != nil || ctx.Err() != nil {
				return cmp.Or(err, ctx.Err())
			}
			flags, count := binary.NativeEndian.Uint16(header[8:]), int(binary.NativeEndian.Uint16(header[10:]))
			if flags == leafFlag {
				entries += int64(count)
				if name == nil { // the page lists buckets
					length := min(1+int64(binary.NativeEndian.Uint32(header[12:])), maxBucketListPages) * pageSize
					page, err := io.ReadAll(io.NewSectionReader(f, int64(id)*pageSize, length))
					if err != nil || !validLeaf(page, true) {
						return Damaged("the list of buckets in page %d is invalid", id)
					}
				}
				continue
			}
			elements := make([]byte, count*elementLen)
			if _, err := f.ReadAt(elements, int64(id)*pageSize+pageHeaderLen); err != nil || flags != branchFlag || count == 0 {
				return Damaged("page %d is invalid", id)
			}
			for i := count - 1; i >= 0; i-- {
				stack = append(stack, binary.NativeEndian.Uint64(elements[i*elementLen+8:]))
			}
		}
		return nil
	}
	if err = checkTree(nil, tx.Cursor().Bucket()); err == nil {
		err = tx.ForEach(checkTree)
	}
	return entries, err
}

// validLeaf reports whether page is a leaf whose keys and values are all within bounds. If the values are buckets, it
// checks their inline pages too. bbolt copies inline pages to the heap, where a bad offset would silently read
// unrelated memory instead of faulting.
func validLeaf(page []byte, ofBuckets bool) bool {
	if len(page) < pageHeaderLen || binary.NativeEndian.Uint16(page[8:]) != leafFlag {
		return false
	}
	count := int(binary.NativeEndian.Uint16(page[10:]))
	if len(page) < pageHeaderLen+count*elementLen {
		return false
	}
	for i := range count {
		element := page[pageHeaderLen+i*elementLen:] // flags, offset of the key, its length, length of the value
		field := func(n int) int64 { return int64(binary.NativeEndian.Uint32(element[4*n:])) }
		start := field(1) + field(2)
		if start+field(3) > int64(len(element)) {
			return false
		}
		value := element[start : start+field(3)]
		if ofBuckets && (len(value) < bucketHeaderLen ||
			binary.NativeEndian.Uint64(value) == 0 && !validLeaf(value[bucketHeaderLen:], false)) {
			return false
		}
	}
	return true
}
