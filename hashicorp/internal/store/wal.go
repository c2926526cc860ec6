package store

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// The format of raft-wal. A database lists the segments. A segment is a header followed by frames, each padded to a
// multiple of 8 bytes. A frame's header has the type in its first byte, and the length in its last four. Each write
// ends with a commit frame, which has the checksum of that write in place of a length.
const (
	walMetaFile = "wal-meta.db"
	walMagic    = 0x58eb6b0d // as 8 bytes, which include version 0
	walCodec    = 1

	segmentHeaderSize = 32
	frameHeaderSize   = 8

	frameEntry  = 1
	frameIndex  = 2
	frameCommit = 3
)

// The buckets of walMetaFile.
var walMetaBucket, walStableBucket = []byte("wal-meta"), []byte("stable")

// walLog is the [Log] of raft-wal.
type walLog []*segment

// segment is one file of a walLog. The exported fields are decoded from raft-wal's metadata database.
type segment struct {
	ID, Codec          uint64
	BaseIndex          uint64    // of the first entry in the file
	MinIndex, MaxIndex uint64    // of the entries that were not deleted; MaxIndex is stored only with SealTime
	SealTime           time.Time // zero for the segment that is being written

	file    *os.File
	entries []span
}

// span is the place of an entry in its segment.
type span struct{ offset, size uint32 }

// openWAL opens a raft-wal log. tx reads the metadata database that lists the log's segments.
func (s *Stores) openWAL(tx *bbolt.Tx) (Log, error) {
	meta, stable := tx.Bucket(walMetaBucket), tx.Bucket(walStableBucket)
	if meta == nil || stable == nil {
		return nil, fmt.Errorf("%s was not written by raft-wal", walMetaFile)
	}
	if term := stable.Get([]byte(TermKey)); term != nil {
		s.Term = max(s.Term, binary.LittleEndian.Uint64(term))
	}
	var state struct{ Segments walLog }
	if err := json.Unmarshal(meta.Get([]byte("m")), &state); err != nil {
		return nil, fmt.Errorf("read the list of segments: %w", err)
	}
	for _, seg := range state.Segments {
		name := fmt.Sprintf("%020d-%016x.wal", seg.BaseIndex, seg.ID)
		if err := s.openSegment(seg, filepath.Join(filepath.Dir(tx.DB().Path()), name)); err != nil {
			return nil, fmt.Errorf("segment %s: %w", name, err)
		}
	}
	return slices.DeleteFunc(state.Segments, func(seg *segment) bool { return seg.MaxIndex < seg.MinIndex }), nil
}

func (s *Stores) openSegment(seg *segment, path string) (err error) {
	if seg.Codec != walCodec {
		return errors.New("it has a custom codec; open the log yourself and set Source.LogStore")
	}
	seg.file, err = os.Open(path)
	if errors.Is(err, os.ErrNotExist) && seg.SealTime.IsZero() { // raft-wal lists a segment before it creates the file
		s.Torn = true
		return nil
	}
	if err != nil {
		return err
	}
	s.closers = append(s.closers, seg.file.Close)
	torn, err := seg.scan()
	switch last := seg.BaseIndex + uint64(len(seg.entries)) - 1; {
	case err != nil:
		return err
	case seg.SealTime.IsZero():
		seg.MaxIndex, s.Torn = last, s.Torn || torn
	case last < seg.MaxIndex:
		return fmt.Errorf("the file is damaged after entry %d", last)
	}
	return nil
}

// scan locates the log entries in the segment. It stops at the first incomplete or damaged write, and reports whether
// it found one.
func (seg *segment) scan() (torn bool, err error) {
	r := bufio.NewReaderSize(seg.file, 256<<10)
	if magic, _ := r.Peek(8); len(magic) < 8 || binary.LittleEndian.Uint64(magic) != walMagic {
		return hasData(r) // the header is a part of the first write
	}
	crc := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	buf := make([]byte, 32<<10)
	var offset int64
	read := func(size int64) error {
		n, err := io.CopyBuffer(crc, io.LimitReader(r, size), buf)
		offset += n
		return err
	}
	var pending []span
	for err = read(segmentHeaderSize); err == nil; {
		header, _ := r.Peek(frameHeaderSize) // hasData gets the same error
		if len(header) < frameHeaderSize || header[0] < frameEntry || header[0] > frameCommit {
			more, err := hasData(r)
			return more || len(pending) > 0, err
		}
		switch value := binary.LittleEndian.Uint32(header[4:]); header[0] {
		case frameEntry:
			pending = append(pending, span{uint32(offset + frameHeaderSize), value})
			fallthrough
		case frameIndex:
			err = read(frameHeaderSize + (int64(value)+7)&^7)
		case frameCommit:
			if value != crc.Sum32() {
				return true, nil
			}
			seg.entries, pending = append(seg.entries, pending...), pending[:0]
			err = read(frameHeaderSize)
			crc.Reset()
		}
	}
	return false, err
}

// hasData reports whether r contains a non-zero byte. raft-wal fills a new segment with zeros.
func hasData(r io.Reader) (bool, error) {
	buf, zeros := make([]byte, 256<<10), make([]byte, 256<<10)
	for {
		n, err := r.Read(buf)
		if found := string(buf[:n]) != string(zeros[:n]); found || err == io.EOF {
			return found, nil
		}
		if err != nil {
			return false, err
		}
	}
}

func (l walLog) LastIndex() (uint64, error) {
	if len(l) == 0 {
		return 0, nil
	}
	return l[len(l)-1].MaxIndex, nil
}

func (l walLog) GetLog(index uint64, log *raft.Log) error {
	for _, seg := range l {
		if index < max(seg.MinIndex, seg.BaseIndex) || index > seg.MaxIndex {
			continue
		}
		at := seg.entries[index-seg.BaseIndex]
		b := make([]byte, at.size)
		if _, err := seg.file.ReadAt(b, int64(at.offset)); err != nil {
			return err
		}
		return DecodeLog(b, log)
	}
	return raft.ErrLogNotFound
}
