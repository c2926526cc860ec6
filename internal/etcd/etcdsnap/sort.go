package etcdsnap

import (
	"bufio"
	"bytes"
	"container/heap"
	"encoding/binary"
	"io"
	"os"
	"slices"
)

// sorter is an external merge sort. It sorts records in memory, appends them to a file
// as one run, and merges all runs at the end. In the file, each record follows its
// length as a uvarint.
type sorter struct {
	file     *os.File
	runBytes int      // size of a run
	runEnds  []int64  // offsets in the file
	records  [][]byte // of the current run
	size     int      // approximate memory use of records
}

// add adds a record, which the caller must not modify afterwards.
func (s *sorter) add(record []byte) error {
	const sliceHeader = 24
	s.records = append(s.records, record)
	if s.size += cap(record) + sliceHeader; s.size < s.runBytes {
		return nil
	}
	if err := s.writeRun(); err != nil {
		return err
	}
	return s.file.Sync() // see Writer.Finish
}

func (s *sorter) writeRun() error {
	slices.SortFunc(s.records, bytes.Compare)
	w := bufio.NewWriterSize(s.file, 1<<20)
	for _, r := range s.records { // Flush returns the errors
		_, _ = w.Write(binary.AppendUvarint(w.AvailableBuffer(), uint64(len(r))))
		_, _ = w.Write(r)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	end, err := s.file.Seek(0, io.SeekCurrent)
	s.runEnds, s.records, s.size = append(s.runEnds, end), nil, 0
	return err
}

// merge returns a reader of all records. They are in the order of their first
// positionLen bytes.
func (s *sorter) merge() (*merger, error) {
	if err := s.writeRun(); err != nil {
		return nil, err
	}
	m, start := &merger{}, int64(0)
	for _, end := range s.runEnds {
		if end > start {
			r := &run{in: bufio.NewReaderSize(io.NewSectionReader(s.file, start, end-start), 32<<10)}
			if err := r.peek(); err != nil {
				return nil, err
			}
			heap.Push(m, r)
		}
		start = end
	}
	return m, nil
}

// run reads one sorted sequence of records from the sorter's file. It holds only the
// start of its next record, so that memory use does not depend on the size of values.
type run struct {
	in     *bufio.Reader
	length uint64
	start  []byte
}

func (r *run) peek() (err error) {
	if r.length, err = binary.ReadUvarint(r.in); err == nil {
		r.start, err = r.in.Peek(positionLen)
	}
	return err
}

// merger merges sorted sequences of records. It is a heap of the sequences that have
// records left.
type merger []*run

// next returns the next record. The merger must not be empty.
func (m *merger) next() ([]byte, error) {
	r := (*m)[0]
	record := make([]byte, r.length)
	if _, err := io.ReadFull(r.in, record); err != nil {
		return nil, err
	}
	err := r.peek()
	if err == io.EOF {
		heap.Pop(m)
		return record, nil
	}
	heap.Fix(m, 0)
	return record, err
}

func (m merger) Len() int           { return len(m) }
func (m merger) Less(i, j int) bool { return bytes.Compare(m[i].start, m[j].start) < 0 }
func (m merger) Swap(i, j int)      { m[i], m[j] = m[j], m[i] }
func (m *merger) Push(r any)        { *m = append(*m, r.(*run)) }

func (m *merger) Pop() any {
	last := (*m)[len(*m)-1]
	*m = (*m)[:len(*m)-1]
	return last
}
