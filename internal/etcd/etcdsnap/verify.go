package etcdsnap

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	bolt "go.etcd.io/bbolt"
)

// These errors mean that a file is not a valid snapshot.
var (
	ErrForeign    = errors.New("the file is not a snapshot of etcd or muster")
	ErrDamaged    = errors.New("damaged backup")
	ErrNoChecksum = errors.New("the file does not end with a checksum: it is incomplete, " +
		"or it was copied from etcd's data directory and needs `muster restore --skip-hash-check`")
)

func damaged(format string, args ...any) error {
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

// openFile opens a file that starts like a bbolt database.
func openFile(path string) (f *os.File, size int64, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, 0, err
	}
	if !info.Mode().IsRegular() {
		return nil, 0, errors.New("a snapshot must be a regular file; in etcd's data directory it is member/snap/db")
	}
	if f, err = os.Open(path); err != nil {
		return nil, 0, err
	}
	var magic [4]byte
	if _, err = f.ReadAt(magic[:], pageHeaderLen); err == io.EOF || err == nil && binary.NativeEndian.Uint32(magic[:]) != boltMagic {
		err = ErrForeign
	}
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, info.Size(), nil
}

// Verify returns an error unless the file ends with the SHA-256 of the preceding bytes.
func Verify(path string) error {
	f, size, err := openFile(path)
	if err != nil {
		return err
	}
	defer f.Close()
	switch size % 512 { // a database consists of whole pages
	case sha256.Size:
	case 0:
		return ErrNoChecksum
	default:
		return damaged("the file is incomplete")
	}
	sum := sha256.New()
	if _, err := io.CopyN(sum, f, size-sha256.Size); err != nil {
		return err
	}
	want, err := io.ReadAll(f)
	if err == nil && !bytes.Equal(sum.Sum(nil), want) {
		return damaged("the SHA-256 at the end of the file does not match its content")
	}
	return err
}

// checkPages checks that the pages of each bucket form a tree inside the file. bbolt
// would follow a cycle until it runs out of memory. Its own Tx.Check is not safe for
// damaged files, because it runs in a goroutine that a memory fault can crash.
// checkPages returns the number of entries in all pages.
func checkPages(tx *bolt.Tx, f *os.File, size int64) (entries int64, err error) {
	if tx.Size() > size {
		return 0, damaged("the file is incomplete: it has %d of %d bytes", size, tx.Size())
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
				return damaged("invalid reference to page %d", id)
			}
			seen[id] = true
			if _, err := f.ReadAt(header, int64(id)*pageSize); err != nil {
				return err
			}
			flags, count := binary.NativeEndian.Uint16(header[8:]), int(binary.NativeEndian.Uint16(header[10:]))
			if flags == leafFlag {
				entries += int64(count)
				if name == nil { // the page lists buckets
					length := min(1+int64(binary.NativeEndian.Uint32(header[12:])), maxBucketListPages) * pageSize
					page, err := io.ReadAll(io.NewSectionReader(f, int64(id)*pageSize, length))
					if err != nil || !validLeaf(page, true) {
						return damaged("the list of buckets in page %d is invalid", id)
					}
				}
				continue
			}
			elements := make([]byte, count*elementLen)
			if _, err := f.ReadAt(elements, int64(id)*pageSize+pageHeaderLen); err != nil || flags != branchFlag || count == 0 {
				return damaged("page %d is invalid", id)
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

// validLeaf reports whether page is a leaf page that contains all its keys and values. If
// the values are buckets, it also checks the pages inside them. bbolt copies such pages to
// the heap, where a wrong offset would read other memory instead of causing a fault.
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
		if ofBuckets && (len(value) < bucketHeaderLen || binary.NativeEndian.Uint64(value) == 0 && !validLeaf(value[bucketHeaderLen:], false)) {
			return false
		}
	}
	return true
}
