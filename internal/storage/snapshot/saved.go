package snapshot

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/unpack"
)

// A snapshot file is a snapshot in one stream:
//
//	magic "MUSTBAK" | version "1" | manifest file | the content of each file, in the manifest's order
//
// The manifest has its own checksum, and states the size and the checksum of each file.
const (
	savedMagic   = "MUSTBAK"
	savedVersion = '1'
)

// ErrBadBackup is returned if a stream is not a complete and intact snapshot file.
var ErrBadBackup = errors.New("invalid backup")

// Note is what a snapshot file tells a restore besides the state.
type Note struct {
	Doubt      []string            `json:"doubt,omitempty"`      // what the state may lack, one line for each cause
	Safeguards *cluster.Safeguards `json:"safeguards,omitempty"` // nil in a file of release 0.6.0 or earlier
}

// Save writes the snapshot and the note to w, and returns the number of bytes written. The snapshot must be acquired.
// The error is that of w, or wraps [ErrDamaged] or [ErrStorage].
func (s *Snapshot) Save(w io.Writer, note Note) (int64, error) {
	described := s.manifest().portable()
	// The membership's keyring is only for members. The note has the form that a restore may get.
	members := described.Meta.Membership.Clone()
	members.Keyring, members.KeyringVersion = "", 0
	members.Features = members.Features.Without(cluster.Features{wire.FeatureToken, wire.FeatureRevocation})
	described.Meta.Membership = members
	described.Note = note
	m, err := described.encode()
	if err != nil {
		return 0, err
	}
	head := append(append([]byte(savedMagic), savedVersion), m...)
	if _, err := w.Write(head); err != nil {
		return 0, err
	}
	buf := buffer(s.Size() + 1)
	for _, f := range s.Files {
		if err := s.copyFile(w, f, buf); err != nil {
			return 0, s.noteDamage(err)
		}
	}
	return int64(len(head)) + s.Size(), nil
}

// Saved reads a snapshot file written by [Snapshot.Save].
type Saved struct {
	Meta
	Note
	Size  int64 // of the whole snapshot file, in bytes
	files []File
	r     io.Reader
}

// UseSaved is like [ReadSaved], but the snapshot file may be compressed or in an archive. It passes the result to the
// callback, and returns the callback's error.
func UseSaved(r io.Reader, use func(*Saved) error) error {
	read := func(saved *Saved, err error) error {
		if err != nil {
			return err
		}
		return use(saved)
	}
	head, err := io.ReadAll(io.LimitReader(r, unpack.HeadLen))
	if err != nil || !unpack.IsPacked(head, isSnapshotFile) {
		return read(readSaved(r, head, err))
	}
	opt := unpack.Options{
		FS:         fsys.OS,
		IsSnapshot: isSnapshotFile,
		Choose:     "unpack one of them",
		ErrForeign: fmt.Errorf("%w: the input is compressed or an archive, but was not written by Node.Backup", ErrBadBackup),
		ErrDamaged: ErrBadBackup,

		ErrUnsupported: ErrBadBackup,
	}
	return unpack.Read(context.Background(), io.MultiReader(bytes.NewReader(head), r), opt, func(plain io.Reader) error {
		return read(ReadSaved(plain))
	})
}

// isSnapshotFile reports whether head begins a snapshot file. That includes those of the server, which [ReadSaved]
// refuses with advice.
func isSnapshotFile(head []byte) bool {
	return bytes.HasPrefix(head, []byte(savedMagic)) || filekind.Of(head) == filekind.Snapshot
}

// ReadSaved reads the header and manifest of a plain snapshot file, stopping before the data. An error either comes from
// r or wraps [ErrBadBackup].
func ReadSaved(r io.Reader) (*Saved, error) {
	head, err := io.ReadAll(io.LimitReader(r, filekind.HeadLen))
	return readSaved(r, head, err)
}

// readSaved implements ReadSaved. head and err are the results of reading the first bytes of r.
func readSaved(r io.Reader, head []byte, err error) (*Saved, error) {
	if err := checkSavedHead(r, head, err); err != nil {
		return nil, err
	}
	r = io.MultiReader(bytes.NewReader(head[len(savedMagic)+1:]), r)
	encoded := make([]byte, manifestHead)
	if err := readPart(r, encoded, "its list of files"); err != nil {
		return nil, err
	}
	size := binary.LittleEndian.Uint32(encoded[len(manifestMagic):])
	// The length is not verified yet, so it is limited before memory is allocated for it.
	if size > maxManifest {
		return nil, fmt.Errorf("%w: it is damaged: its list of files has a length of %d bytes", ErrBadBackup, size)
	}
	encoded = append(encoded, make([]byte, size)...)
	if err := readPart(r, encoded[manifestHead:], "its list of files"); err != nil {
		return nil, err
	}
	// Don't wrap the errors of decodeManifest: callers would take them for damage in the node's own snapshot store.
	m, err := decodeManifest(encoded)
	switch {
	case errors.Is(err, ErrDamaged):
		return nil, fmt.Errorf("%w: its list of files is damaged", ErrBadBackup)
	case err != nil:
		return nil, fmt.Errorf("%w: %s", ErrBadBackup, err.Error())
	}
	total := int64(len(savedMagic)+1+len(encoded)) + totalSize(m.Files)
	return &Saved{Meta: m.Meta, Note: m.Note, Size: total, files: m.Files, r: r}, nil
}

// checkSavedHead returns an error unless head begins a snapshot file of a known version. head and err are the results of
// reading the first bytes of r.
func checkSavedHead(r io.Reader, head []byte, err error) error {
	if !bytes.HasPrefix(head, []byte(savedMagic)) || filekind.Of(head) == filekind.NativeSnapshot {
		if other := filekind.DescribeInput(fsys.OS, r, head); other != "" {
			return &filekind.Error{
				Input:       "not in the format of Node.Backup: the input",
				Description: other,
				Err:         errors.Join(ErrBadBackup, err),
			}
		}
	}
	switch {
	case err != nil:
		return fmt.Errorf("read the backup: %w", err)
	case len(head) == 0:
		return fmt.Errorf("%w: the input is empty", ErrBadBackup)
	case bytes.HasPrefix([]byte(savedMagic), head):
		return fmt.Errorf("%w: it is truncated after %d bytes", ErrBadBackup, len(head))
	case !bytes.HasPrefix(head, []byte(savedMagic)):
		return fmt.Errorf("%w: the input was not written by Node.Backup; if it is a snapshot file of etcd or of the muster server, "+
			"use the command `muster restore`", ErrBadBackup)
	case head[len(savedMagic)] != savedVersion:
		return fmt.Errorf("%w: it has format version %q, but this release reads version %q; it is damaged or from a later release",
			ErrBadBackup, head[len(savedMagic)], savedVersion)
	}
	return nil
}

// readPart fills b from a snapshot file. part names what is being read, for the error.
func readPart(r io.Reader, b []byte, part string) error {
	_, err := io.ReadFull(r, b)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: it is truncated in %s", ErrBadBackup, part)
	case err != nil:
		return fmt.Errorf("read the backup: %w", err)
	}
	return nil
}

// Extract reads the rest of the snapshot file and writes its files to the empty directory dir, without
// syncing them. The files must not be used after an error. The error is that of the reader, or
// wraps [ErrBadBackup], [ErrNoSpace] or [ErrStorage].
func (b *Saved) Extract(fs fsys.FS, dir string) error {
	return b.readFiles(func(f File, buf []byte) error { return b.extractFile(disk{fs}, filepath.Join(dir, f.Path), f, buf) })
}

// Verify is like [Saved.Extract], but writes nothing.
func (b *Saved) Verify() error {
	return b.readFiles(func(f File, buf []byte) error { return b.copyFile(io.Discard, f, buf) })
}

func (b *Saved) readFiles(read func(f File, buf []byte) error) error {
	buf := buffer(totalSize(b.files))
	for _, f := range b.files {
		if err := read(f, buf); err != nil {
			return err
		}
	}
	// Reject trailing data. If two snapshots were written to one file, the first is probably not the one wanted.
	switch rest, err := io.ReadAll(io.LimitReader(b.r, 1)); {
	case len(rest) > 0:
		return fmt.Errorf("%w: the input continues after the end of the backup", ErrBadBackup)
	case err != nil:
		return fmt.Errorf("read the backup: %w", err)
	}
	return nil
}

func (b *Saved) extractFile(d disk, name string, f File, buf []byte) (err error) {
	if err := d.mkdir(filepath.Dir(name)); err != nil {
		return err
	}
	out, err := d.fs.Create(name)
	if err != nil {
		return storageError(err)
	}
	defer func() { err = errors.Join(err, storageError(out.Close())) }()
	return b.copyFile(out, f, buf)
}

func (b *Saved) copyFile(out io.Writer, f File, buf []byte) error {
	sum, part := crc32.New(castagnoli), fmt.Sprintf("the file %q", f.Path)
	for left := f.Size; left > 0; {
		block := buf[:min(int64(len(buf)), left)]
		if err := readPart(b.r, block, part); err != nil {
			return err
		}
		sum.Write(block)
		if _, err := out.Write(block); err != nil {
			return storageError(err)
		}
		left -= int64(len(block))
	}
	if sum.Sum32() != f.CRC32C {
		return fmt.Errorf("%w: it is damaged: %s has the checksum %08x, want %08x", ErrBadBackup, part, sum.Sum32(), f.CRC32C)
	}
	return nil
}
