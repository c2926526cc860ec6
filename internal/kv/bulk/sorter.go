package bulk

import (
	"bufio"
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Sorter sorts key-value pairs by their keys, in bounded memory. It sorts as many as fit into memory, appends them to a
// file as one run, and merges all runs at the end. In the file, each key and each value follows its length as a
// uvarint.
type Sorter struct {
	Scratch Scratch

	data    []byte // the keys and values of the current run
	records []offsets
	file    fsys.File // nil before the first run is written
	path    string    // of file
	runEnds []int64   // offsets in file
}

// offsets locates a key in Sorter.data, and the value that follows the key.
type offsets struct {
	start, keyEnd, end uint32
	digits             uint64 // the eight bytes of the key that Sorter.sort currently compares
}

const recordBytes = 3 * 8 // memory of a record

// Add adds a copy of a key-value pair.
func (s *Sorter) Add(key, value []byte) error {
	start := len(s.data)
	if need := len(key) + len(value); start+need > cap(s.data) { // append grows in small steps, and copies each time
		s.data = slices.Grow(s.data, need+min(3*start, s.Scratch.FileBytes-start))
	}
	s.data = append(append(s.data, key...), value...)
	s.records = append(s.records, offsets{start: uint32(start), keyEnd: uint32(start + len(key)), end: uint32(len(s.data))})
	if len(s.data)+recordBytes*len(s.records) < s.Scratch.FileBytes {
		return nil
	}
	return s.writeRun()
}

func (s *Sorter) key(r offsets) []byte   { return s.data[r.start:r.keyEnd] }
func (s *Sorter) value(r offsets) []byte { return s.data[r.keyEnd:r.end] }

// sort sorts records whose keys are equal in their first skip bytes. It sorts by eight bytes at a time, because
// comparing whole keys would miss the processor's cache in each comparison.
func (s *Sorter) sort(records []offsets, skip int) {
	const fewRecords, longPrefix = 8, 256
	if len(records) <= fewRecords || skip >= longPrefix {
		slices.SortFunc(records, func(a, b offsets) int { return bytes.Compare(s.key(a), s.key(b)) })
		return
	}
	for i, r := range records {
		var digits [8]byte
		key := s.key(r)
		copy(digits[:], key[min(skip, len(key)):])
		records[i].digits = binary.BigEndian.Uint64(digits[:])
	}
	slices.SortFunc(records, func(a, b offsets) int { return cmp.Compare(a.digits, b.digits) })
	for len(records) > 0 {
		equal := 1
		for equal < len(records) && records[equal].digits == records[0].digits {
			equal++
		}
		s.sort(records[:equal], skip+8)
		records = records[equal:]
	}
}

func (s *Sorter) writeRun() error {
	err := s.Scratch.checkSpace()
	if err == nil && s.file == nil {
		s.file, s.path, err = fsys.CreateTemp(s.Scratch.FS, s.Scratch.Dir, "sorted-")
	}
	if err != nil {
		return err
	}
	s.sort(s.records, 0)
	w := bufio.NewWriterSize(s.file, 64<<10)
	unsynced := uint32(0)
	for i, r := range s.records { // Flush returns the errors
		for _, b := range [...][]byte{s.key(r), s.value(r)} {
			_, _ = w.Write(binary.AppendUvarint(w.AvailableBuffer(), uint64(len(b))))
			_, _ = w.Write(b)
		}
		if unsynced += r.end - r.start; unsynced >= fsys.SyncBytes || i == len(s.records)-1 {
			if unsynced, err = 0, errors.Join(w.Flush(), s.file.Sync()); err != nil {
				return err
			}
		}
	}
	info, err := s.file.Stat()
	if err != nil {
		return err
	}
	s.runEnds, s.data, s.records = append(s.runEnds, info.Size()), s.data[:0], s.records[:0]
	return nil
}

// Flush writes the buffered pairs to the sorter's temporary file, if it has one. [Sorter.Each] then needs no more disk
// space.
func (s *Sorter) Flush() error {
	if s.file == nil || len(s.records) == 0 {
		return nil
	}
	return s.writeRun()
}

// Drain is like [Sorter.Each], and then empties the sorter.
func (s *Sorter) Drain(ctx context.Context, visit func(key, value []byte) error) error {
	return errors.Join(s.Each(ctx, visit), s.Close())
}

// Each visits all key-value pairs in the order of their keys, until visit fails. visit must not keep its arguments.
func (s *Sorter) Each(ctx context.Context, visit func(key, value []byte) error) error {
	if s.file != nil {
		return s.merge(ctx, visit)
	}
	s.sort(s.records, 0)
	for _, r := range s.records {
		if err := visit(s.key(r), s.value(r)); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// merge merges the sorted runs, and visits their key-value pairs in order.
func (s *Sorter) merge(ctx context.Context, visit func(key, value []byte) error) (err error) {
	if err := s.Flush(); err != nil {
		return err
	}
	s.data, s.records = nil, nil
	bufferBytes := min(max(s.Scratch.FileBytes/len(s.runEnds), 32<<10), 256<<10, s.Scratch.FileBytes)
	var runs runHeap
	start := int64(0)
	for _, end := range s.runEnds {
		r := &run{in: bufio.NewReaderSize(io.NewSectionReader(s.file, start, end-start), bufferBytes)}
		if r.key, err = r.read(nil); err != nil {
			return err
		}
		runs, start = append(runs, r), end
	}
	heap.Init(&runs)
	var value []byte
	for len(runs) > 0 && ctx.Err() == nil {
		r := runs[0]
		if value, err = r.read(value); err != nil {
			return err
		}
		if err := visit(r.key, value); err != nil {
			return err
		}
		switch r.key, err = r.read(r.key); {
		case err == nil:
			heap.Fix(&runs, 0)
		case errors.Is(err, io.EOF):
			heap.Pop(&runs)
		default:
			return err
		}
	}
	return ctx.Err()
}

// Close drops all key-value pairs, and deletes the file. The sorter can be used again.
func (s *Sorter) Close() (err error) {
	if s.file != nil {
		err = errors.Join(s.file.Close(), s.Scratch.FS.Remove(s.path))
	}
	*s = Sorter{Scratch: s.Scratch}
	return err
}

// run reads one sorted sequence of key-value pairs. It holds only the key of its next record, so that memory use does
// not depend on the size of values.
type run struct {
	in  *bufio.Reader
	key []byte
}

// read reads the next key or value into buf. It returns io.EOF at the end of the run.
func (r *run) read(buf []byte) ([]byte, error) {
	n, err := binary.ReadUvarint(r.in)
	if err != nil {
		return nil, err
	}
	buf = slices.Grow(buf[:0], int(n))[:n]
	_, err = io.ReadFull(r.in, buf)
	return buf, err
}

// runHeap implements [heap.Interface]. Its first run has the lowest key.
type runHeap []*run

func (h *runHeap) Len() int           { return len(*h) }
func (h *runHeap) Less(i, j int) bool { return bytes.Compare((*h)[i].key, (*h)[j].key) < 0 }
func (h *runHeap) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *runHeap) Push(r any)         { *h = append(*h, r.(*run)) }

func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
