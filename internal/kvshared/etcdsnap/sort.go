package etcdsnap

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// sorter is an external merge sort. It sorts records in memory, appends them to a file
// as one run, and merges all runs at the end. In the file, each record follows its
// length as a uvarint.
type sorter struct {
	file     fsys.File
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
	info, err := s.file.Stat()
	if err != nil {
		return err
	}
	s.runEnds, s.records, s.size = append(s.runEnds, info.Size()), nil, 0
	return nil
}

// merge returns a reader of all records. They are in the order of their first
// positionLen bytes.
func (s *sorter) merge() (*merger, error) {
	if err := s.writeRun(); err != nil {
		return nil, err
	}
	m, start := &merger{}, int64(0)
	for _, end := range s.runEnds {
		if err := m.add(&run{in: bufio.NewReaderSize(io.NewSectionReader(s.file, start, end-start), 32<<10)}); err != nil {
			return nil, err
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

// merger merges sorted sequences of records.
type merger struct {
	runs []*run // those that have records left, sorted by their next record
}

// add reads the start of the next record of r, and adds r to m.runs unless it has ended.
func (m *merger) add(r *run) (err error) {
	if r.length, err = binary.ReadUvarint(r.in); err == io.EOF {
		return nil
	}
	if err == nil {
		r.start, err = r.in.Peek(positionLen)
	}
	i, _ := slices.BinarySearchFunc(m.runs, r, func(a, b *run) int { return bytes.Compare(a.start, b.start) })
	m.runs = slices.Insert(m.runs, i, r)
	return err
}

// next returns the next record. m.runs must not be empty.
func (m *merger) next() ([]byte, error) {
	r := m.runs[0]
	m.runs = slices.Delete(m.runs, 0, 1)
	record := make([]byte, r.length)
	if _, err := io.ReadFull(r.in, record); err != nil {
		return nil, err
	}
	return record, m.add(r)
}
