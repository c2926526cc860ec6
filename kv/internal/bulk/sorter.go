package bulk

import (
	"bufio"
	"bytes"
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
type offsets struct{ start, keyEnd, end int }

const recordBytes = 3 * 8 // memory of a record

// Add adds a copy of a key-value pair.
func (s *Sorter) Add(key, value []byte) error {
	start := len(s.data)
	s.data = append(append(s.data, key...), value...)
	s.records = append(s.records, offsets{start, start + len(key), len(s.data)})
	if len(s.data)+recordBytes*len(s.records) < s.Scratch.FileBytes {
		return nil
	}
	return s.writeRun()
}

func (s *Sorter) key(r offsets) []byte   { return s.data[r.start:r.keyEnd] }
func (s *Sorter) value(r offsets) []byte { return s.data[r.keyEnd:r.end] }

func (s *Sorter) sort() {
	slices.SortFunc(s.records, func(a, b offsets) int { return bytes.Compare(s.key(a), s.key(b)) })
}

func (s *Sorter) writeRun() error {
	err := s.Scratch.checkSpace()
	if err == nil && s.file == nil {
		s.file, s.path, err = fsys.CreateTemp(s.Scratch.FS, s.Scratch.Dir, "sorted-")
	}
	if err != nil {
		return err
	}
	s.sort()
	w := bufio.NewWriterSize(s.file, 64<<10)
	for _, r := range s.records { // Flush returns the errors
		for _, b := range [...][]byte{s.key(r), s.value(r)} {
			_, _ = w.Write(binary.AppendUvarint(w.AvailableBuffer(), uint64(len(b))))
			_, _ = w.Write(b)
		}
	}
	// Without a sync, gigabytes of unwritten pages could delay the syncs of a Raft log on the same disk.
	if err := errors.Join(w.Flush(), s.file.Sync()); err != nil {
		return err
	}
	info, err := s.file.Stat()
	if err != nil {
		return err
	}
	s.runEnds, s.data, s.records = append(s.runEnds, info.Size()), s.data[:0], s.records[:0]
	return nil
}

// Drain visits all key-value pairs in the order of their keys, until visit fails, and then empties the sorter. visit
// must not keep its arguments.
func (s *Sorter) Drain(ctx context.Context, visit func(key, value []byte) error) (err error) {
	defer func() { err = errors.Join(err, s.Close()) }()
	if s.file != nil {
		return s.merge(ctx, visit)
	}
	s.sort()
	for _, r := range s.records {
		if err := visit(s.key(r), s.value(r)); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// merge merges the sorted runs, and visits their key-value pairs in order.
func (s *Sorter) merge(ctx context.Context, visit func(key, value []byte) error) (err error) {
	if err := s.writeRun(); err != nil {
		return err
	}
	s.data, s.records = nil, nil
	bufferBytes := min(max(s.Scratch.FileBytes/len(s.runEnds), 512), 256<<10)
	var runs runHeap
	start := int64(0)
	for _, end := range s.runEnds {
		if end == start {
			continue
		}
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
