package statemachine

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"time"
)

// Memory is a state machine that keeps its whole state in memory. Its methods
// are called by one goroutine, one at a time. If the program reads the state
// directly, the implementation has to synchronise those reads.
type Memory interface {
	// Apply applies one command and returns its result. It must be
	// deterministic, and must not modify command or keep a reference to it. For
	// an invalid command it should return a Result that says so. See also [Stop].
	Apply(command []byte) Result

	// Save writes the whole state to w. No command is applied until it returns,
	// so a large state should implement [MemoryCapturer].
	Save(w io.Writer) error

	// Load replaces the whole state by one that Save wrote, possibly on another
	// member. After an error the state may be in any condition, and the node
	// stops.
	Load(r io.Reader) error
}

// Stop returns a Result that stops the node when [Memory.Apply] returns it. Use it if this member can't apply a command
// that other members can, such as one from a newer version of the program. The command is retried at the next start.
// Don't use Stop for a command that is invalid everywhere: that would put all members in a crash loop.
func Stop(err error) Result { return stop{err} }

type stop struct{ err error }

// InMemory returns a [Machine] that keeps its state in m rather than on disk. After a restart, Open returns 0, and the
// state is rebuilt from the newest snapshot and the log.
//
// A checkpoint is a single file holding an index, the bytes that m saved, and a checksum, so a wrong or truncated file
// is detected.
//
// The machine is a [Capturer] if m is a [MemoryCapturer], and a [Hasher] if m is one. If m implements [Timekeeper],
// [Summarizer] or [Checker], those calls are forwarded to m.
func InMemory(m Memory) Machine {
	machine := &inMemory{m: m}
	hasher, hashes := m.(Hasher)
	_, captures := m.(MemoryCapturer)
	switch {
	case hashes && captures:
		return struct {
			capturing
			Hasher
		}{capturing{machine}, hasher}
	case hashes:
		return struct {
			*inMemory
			Hasher
		}{machine, hasher}
	case captures:
		return capturing{machine}
	}
	return machine
}

// capturing is an inMemory whose Memory is a MemoryCapturer.
type capturing struct{ *inMemory }

// Capture implements [Capturer].
func (c capturing) Capture() (Captured, error) {
	captured := capturedMemory{c.m.(MemoryCapturer).Capture(), c.applied}
	if hasher, ok := captured.state.(Hasher); ok {
		return struct {
			capturedMemory
			Hasher
		}{captured, hasher}, nil
	}
	return captured, nil
}

// capturedMemory is the state of a Memory at an index.
type capturedMemory struct {
	state Saver
	index uint64
}

// Close implements [Captured].
func (capturedMemory) Close() error { return nil }

type inMemory struct {
	m       Memory
	applied uint64
}

// Open implements [Machine]. It does not use the directory.
func (a *inMemory) Open(string) (uint64, error) { return 0, nil }

// Apply implements [Machine].
func (a *inMemory) Apply(through uint64, entries []Entry) ([]Result, error) {
	if through < a.applied || len(entries) > 0 && entries[0].Index <= a.applied {
		return nil, fmt.Errorf("apply through %d: the state is already at index %d", through, a.applied)
	}
	results := make([]Result, len(entries))
	for i, e := range entries {
		results[i] = a.m.Apply(e.Command)
		if s, ok := results[i].(stop); ok {
			return nil, fmt.Errorf("command at index %d: %w", e.Index, s.err)
		}
	}
	a.applied = through
	return results, nil
}

// ReplicatedTime implements [Timekeeper].
func (a *inMemory) ReplicatedTime() time.Time {
	if k, ok := a.m.(Timekeeper); ok {
		return k.ReplicatedTime()
	}
	return time.Time{}
}

// Summarize implements [Summarizer].
func (a *inMemory) Summarize() func() (Summary, error) {
	if s, ok := a.m.(Summarizer); ok {
		return s.Summarize()
	}
	return nil
}

// Check implements [Checker].
func (a *inMemory) Check() (warnings []string, err error) {
	if c, ok := a.m.(Checker); ok {
		return c.Check()
	}
	return nil, nil
}

// Durable implements [Machine].
func (a *inMemory) Durable() (uint64, error) { return 0, nil }

// Close implements [Machine].
func (a *inMemory) Close() error { return nil }

// Format of a checkpoint file, with big-endian numbers:
//
//	+-------------+-----------+----------------+----------------------+
//	| "mustmem1"  | index (8) | what Save wrote| CRC-32C of all (4)   |
//	+-------------+-----------+----------------+----------------------+
const (
	memoryFile   = "memory"
	memoryMagic  = "mustmem1"
	memoryHeader = len(memoryMagic) + 8
	memoryCRC    = 4
)

func newMemoryCRC() hash.Hash32 { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) }

// Checkpoint implements [Machine].
func (a *inMemory) Checkpoint(dir string) error {
	return capturedMemory{a.m, a.applied}.Checkpoint(context.Background(), dir)
}

// Checkpoint implements [Captured].
func (c capturedMemory) Checkpoint(ctx context.Context, dir string) (err error) {
	name := filepath.Join(dir, memoryFile)
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return fmt.Errorf("write checkpoint: %w", err)
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = fmt.Errorf("write checkpoint %s: %w", name, err)
		}
	}()
	buf := bufio.NewWriterSize(&syncingWriter{ctx: ctx, f: f}, 256<<10)
	crc := newMemoryCRC()
	w := io.MultiWriter(buf, crc)
	if _, err := w.Write(binary.BigEndian.AppendUint64([]byte(memoryMagic), c.index)); err != nil {
		return err
	}
	if err := c.state.Save(w); err != nil {
		return fmt.Errorf("save the state: %w", err)
	}
	if _, err := buf.Write(binary.BigEndian.AppendUint32(nil, crc.Sum32())); err != nil {
		return err
	}
	return buf.Flush()
}

// syncBytes is how much of a checkpoint is written between two syncs. On many file systems a
// sync of the Raft log waits for the sync of another file, so no single sync may take long.
const syncBytes = 4 << 20

// syncingWriter writes to a file and syncs it after every syncBytes, until ctx ends.
type syncingWriter struct {
	ctx      context.Context
	f        *os.File
	unsynced int
}

func (w *syncingWriter) Write(p []byte) (n int, err error) {
	for n < len(p) {
		if err := w.ctx.Err(); err != nil {
			return n, err
		}
		written, err := w.f.Write(p[n:min(len(p), n+syncBytes-w.unsynced)])
		n, w.unsynced = n+written, w.unsynced+written
		if err == nil && w.unsynced == syncBytes {
			w.unsynced, err = 0, w.f.Sync()
		}
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// Restore implements [Machine]. It reads the file twice, so that Load never gets data with
// a wrong checksum. An empty directory stands for the empty state. Such a directory is
// accepted only if no command was applied and the given index is at most 1.
func (a *inMemory) Restore(dir string, through uint64) error {
	name := filepath.Join(dir, memoryFile)
	f, err := os.Open(name)
	if errors.Is(err, os.ErrNotExist) && through <= 1 && a.applied == 0 && isEmptyDir(dir) {
		a.applied = through
		return nil
	}
	if err != nil {
		return fmt.Errorf("read checkpoint: %w", err)
	}
	defer f.Close()
	index, body, err := verifyMemory(f)
	if err != nil {
		return fmt.Errorf("read checkpoint %s: %w", name, err)
	}
	if index < through {
		return fmt.Errorf("read checkpoint %s: it contains the state at index %d, want %d", name, index, through)
	}
	if err := a.m.Load(bufio.NewReaderSize(body, 256<<10)); err != nil {
		return fmt.Errorf("load checkpoint %s: %w", name, err)
	}
	a.applied = index
	return nil
}

func isEmptyDir(dir string) bool {
	list, err := os.ReadDir(dir)
	return err == nil && len(list) == 0
}

// verifyMemory verifies f's checksum. It returns the log index in the header, and a reader for the data that Save
// wrote.
func verifyMemory(f *os.File) (index uint64, body io.Reader, err error) {
	info, err := f.Stat()
	if err != nil {
		return 0, nil, err
	}
	size := info.Size() - int64(memoryHeader) - memoryCRC
	if size < 0 {
		return 0, nil, fmt.Errorf("the file is too short: %d bytes", info.Size())
	}
	crc := newMemoryCRC()
	if _, err := io.Copy(crc, io.NewSectionReader(f, 0, info.Size()-memoryCRC)); err != nil {
		return 0, nil, err
	}
	var head [8 + 8]byte
	var sum [memoryCRC]byte
	if _, err := f.ReadAt(head[:], 0); err != nil {
		return 0, nil, err
	}
	if _, err := f.ReadAt(sum[:], info.Size()-memoryCRC); err != nil {
		return 0, nil, err
	}
	if string(head[:8]) != memoryMagic {
		return 0, nil, errors.New("not a checkpoint of a state machine in memory")
	}
	if want := binary.BigEndian.Uint32(sum[:]); want != crc.Sum32() {
		return 0, nil, fmt.Errorf("the file is damaged: checksum %08x, want %08x", crc.Sum32(), want)
	}
	return binary.BigEndian.Uint64(head[8:]), io.NewSectionReader(f, int64(memoryHeader), size), nil
}
