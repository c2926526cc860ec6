package hashicorp

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/hashicorp/internal/store"
	"github.com/musterhq/muster/statemachine"
)

// checkpointMagic marks the start of the payload in a checkpoint file, which statemachine.InMemory writes and
// checksums. It is followed by a big-endian header and the FSM's snapshot. An imported checkpoint also holds the log
// entries after the snapshot, each with an 8-byte length prefix. Leaving them unapplied lets Import work without an
// FSM, and write identical bytes on every node.
const checkpointMagic = "musthcs1"

type header struct {
	At           position // after the log entries
	SnapshotSize int64    // in bytes, or one of the constants below
}

const (
	onlySnapshot = -1 // the snapshot extends to the end
	noSnapshot   = -2 // the log entries apply to an empty FSM
)

// writeCheckpoint writes a snapshot file to dir for the given muster log index. The file holds h, followed by whatever
// the callback writes.
func writeCheckpoint(ctx context.Context, dir string, through uint64, h header, body func(io.Writer) error) error {
	file := statemachine.InMemory(&stream{save: func(w io.Writer) error {
		b, _ := binary.Append([]byte(checkpointMagic), binary.BigEndian, h) // the size of h is fixed
		if _, err := w.Write(b); err != nil {
			return err
		}
		return body(w)
	}})
	if _, err := file.Apply(through, nil); err != nil {
		return err
	}
	c, err := file.(statemachine.Capturer).Capture()
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Checkpoint(ctx, dir)
}

func writeLog(w io.Writer, log *raft.Log) error {
	b := store.AppendLog(make([]byte, 8), log)
	binary.BigEndian.PutUint64(b, uint64(len(b)-8))
	_, err := w.Write(b)
	return err
}

// checkpoint is a snapshot file of a [Machine] that is open for reading.
type checkpoint struct {
	header
	snapshot io.Reader // nil if there is none
	rest     io.Reader
}

// readCheckpoint verifies the checkpoint in dir and passes it to the callback.
func readCheckpoint(dir string, through uint64, use func(checkpoint) error) error {
	return statemachine.InMemory(&stream{load: func(r io.Reader) error {
		magic := make([]byte, len(checkpointMagic))
		if _, err := io.ReadFull(r, magic); err != nil || string(magic) != checkpointMagic {
			return errors.Join(errors.New("it was not written by this version of package hashicorp"), err)
		}
		c := checkpoint{rest: r}
		if err := binary.Read(r, binary.BigEndian, &c.header); err != nil {
			return err
		}
		if c.SnapshotSize == onlySnapshot {
			c.snapshot = r
		} else if c.SnapshotSize != noSnapshot {
			c.snapshot = io.LimitReader(r, c.SnapshotSize)
		}
		return use(c)
	}}).Restore(dir, through)
}

// nextLogs returns the next log entries in the file, at most n, or none at EOF. The entries follow the FSM's snapshot,
// so any unread part of the snapshot is skipped.
func (c checkpoint) nextLogs(n int) (logs []*raft.Log, err error) {
	if c.SnapshotSize == onlySnapshot {
		return nil, nil
	}
	if c.snapshot != nil {
		if _, err := io.Copy(io.Discard, c.snapshot); err != nil {
			return nil, err
		}
	}
	var buf bytes.Buffer
	for len(logs) < n {
		var size int64
		if err := binary.Read(c.rest, binary.BigEndian, &size); err == io.EOF {
			break
		} else if err != nil {
			return nil, err
		}
		buf.Reset()
		if _, err := io.CopyN(&buf, c.rest, size); err != nil {
			return nil, err
		}
		log := new(raft.Log)
		if err := store.DecodeLog(buf.Bytes(), log); err != nil {
			return nil, err
		}
		logs = append(logs, log)
	}
	return logs, nil
}

// stream is a stateless statemachine.Memory, used to write or read one snapshot file through callbacks.
type stream struct {
	save func(io.Writer) error
	load func(io.Reader) error
}

func (s *stream) Apply([]byte) statemachine.Result { return nil }
func (s *stream) Capture() statemachine.Saver      { return s }
func (s *stream) Save(w io.Writer) error           { return s.save(w) }
func (s *stream) Load(r io.Reader) error           { return s.load(r) }
