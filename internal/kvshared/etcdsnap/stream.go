package etcdsnap

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// Stream writes the database of a snapshot to an [io.Writer], without a temporary file. Unlike a [Writer], it reads
// the changes twice, and needs them in order.
type Stream struct {
	State State
	// Changes calls visit with each change in the order of their positions, and returns the first error. If
	// withValues is false, the change may lack its value. valueLen is the length of the value in either case.
	Changes func(withValues bool, visit func(c Change, valueLen int) error) error

	root, pages uint64
}

// Measure returns the size of the database in bytes. It must be called before WriteDatabase.
func (s *Stream) Measure() (size int64, err error) {
	w := &pageWriter{next: freelistPage + 1}
	s.root, err = s.writeBuckets(w)
	s.pages = w.next
	return int64(s.pages) * pageLen, err
}

// WriteDatabase writes the database to out.
func (s *Stream) WriteDatabase(out io.Writer) error {
	buffered := bufio.NewWriterSize(out, 256<<10)
	w := &pageWriter{out: buffered}
	w.writeHead(s.root, s.pages)
	root, err := s.writeBuckets(w)
	if err == nil && (root != s.root || w.next != s.pages) {
		err = errors.New("the data has changed while the snapshot was written")
	}
	if err = cmp.Or(err, w.err); err != nil {
		return err
	}
	return buffered.Flush()
}

// writeBuckets writes all buckets, and returns the page that lists them.
func (s *Stream) writeBuckets(w *pageWriter) (root uint64, err error) {
	entries := map[string]map[string][]byte{}
	for _, name := range s.State.buckets() {
		entries[name] = map[string][]byte{}
	}
	if err := s.State.each(func(bucket string, key, value []byte) error {
		entries[bucket][string(key)] = bytes.Clone(value)
		return nil
	}); err != nil {
		return 0, err
	}
	buckets := tree{w: w}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		t := &tree{w: w}
		for _, key := range slices.Sorted(maps.Keys(entries[name])) {
			value := entries[name][key]
			t.put(element{key: []byte(key), value: value, valueLen: len(value)})
		}
		if name == keyBucket {
			if err := s.putChanges(t); err != nil {
				return 0, err
			}
		}
		header := make([]byte, bucketHeaderLen)
		binary.NativeEndian.PutUint64(header, t.finish())
		buckets.put(element{key: []byte(name), value: header, valueLen: len(header), flags: bucketFlag})
	}
	return buckets.finish(), nil
}

func (s *Stream) putChanges(t *tree) error {
	last, withValues := int64(1), t.w.out != nil
	put := func(c Change, valueLen int) (err error) {
		last = c.ModRevision
		e, stored := element{key: c.Position().append(nil)}, c.KeyValue
		if c.Deleted() {
			e.key, stored, valueLen = append(e.key, deleteMark), &mvccpb.KeyValue{Key: c.Key}, 0
		}
		if withValues {
			e.value, err = proto.Marshal(stored)
			e.valueLen = len(e.value)
		} else if e.valueLen = proto.Size(stored); len(stored.Value) == 0 && valueLen > 0 {
			const tagLen = 1
			e.valueLen += tagLen + len(binary.AppendUvarint(nil, uint64(valueLen))) + valueLen
		}
		t.put(e)
		return cmp.Or(err, t.w.err)
	}
	if err := s.Changes(withValues, put); err != nil || s.State.Revision <= last {
		return err
	}
	return put(Change{KeyValue: &mvccpb.KeyValue{ModRevision: s.State.Revision}}, 0) // see Writer.Finish
}
