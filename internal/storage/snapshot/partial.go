package snapshot

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// partial is a partly received snapshot: a directory with some complete files and
// the first bytes of the next one. After a failed write or sync it is removed.
type partial struct {
	disk      disk
	dir       string
	saveEvery int64
	offer     manifest
	encoded   []byte // the offer, to recognise the same snapshot

	file   int         // number of complete files, which are verified and synced
	before int64       // total size of the complete files
	offset int64       // number of bytes written to the next file
	sum    hash.Hash32 // checksum of these bytes
	open   fsys.File   // the next file; nil while nothing is received
	saved  int64       // value of have when the progress was saved
}

// These are the file names in the directory of a partly received snapshot.
const (
	offerName    = "OFFER"
	progressName = "PROGRESS"
)

// The file PROGRESS states how much of the incomplete file is durable:
//
//	file uint64 LE | offset uint64 LE | crc32c of these bytes of the file uint32 LE | crc32c of this record uint32 LE
//
// It is overwritten in place. If the record is damaged, or doesn't match the file,
// then that file is received from its start.
const progressSize = 24

func (s *Store) partialDir() string { return filepath.Join(s.dir, partialName) }

// resumable reports whether there is a partly received snapshot whose manifest, the file
// OFFER, is readable.
func (s *Store) resumable() bool {
	_, _, err := s.readOffer()
	return err == nil
}

func (s *Store) readOffer() (m manifest, encoded []byte, err error) {
	encoded, err = s.disk.readFile(filepath.Join(s.partialDir(), offerName), maxManifest+int64(manifestHead))
	if err == nil {
		m, err = decodeManifest(encoded)
	}
	return m, encoded, err
}

// openPartial prepares to receive the snapshot that offer describes. It resumes an
// interrupted transfer of the same snapshot, and discards any other partly received
// snapshot.
func (s *Store) openPartial(offer manifest) (*partial, error) {
	encoded, err := offer.encode()
	if err != nil {
		return nil, err
	}
	// Resume only if the whole manifest is equal. Two members' snapshots of one index may have different files.
	if s.partial != nil && bytes.Equal(s.partial.encoded, encoded) {
		return s.partial, nil
	}
	p := &partial{disk: s.disk, dir: s.partialDir(), saveEvery: s.saveEvery, offer: offer, encoded: encoded, sum: crc32.New(castagnoli)}
	if _, old, err := s.readOffer(); s.partial == nil && err == nil && bytes.Equal(old, encoded) {
		s.partial = p
		return p, p.resume()
	}
	if err := s.removePartial(); err != nil {
		return nil, err
	}
	s.partial = p
	if err := s.disk.mkdir(filepath.Join(p.dir, dataDir)); err != nil {
		return nil, err
	}
	if err := s.disk.writeFile(filepath.Join(p.dir, offerName), encoded); err != nil {
		return nil, err
	}
	if err := s.disk.syncDir(p.dir); err != nil {
		return nil, err
	}
	return p, s.disk.syncDir(s.dir)
}

func (s *Store) removePartial() error {
	if s.partial != nil && s.partial.open != nil {
		_ = s.partial.open.Close()
	}
	s.partial = nil
	return s.disk.remove(s.partialDir())
}

// DiscardPartial removes a partly received snapshot, so that its transfer starts over. It does nothing while a Receive
// is running.
func (s *Store) DiscardPartial() error {
	if !s.receiving.TryLock() {
		return nil
	}
	defer s.receiving.Unlock()
	return s.removePartial()
}

// removeStalePartial removes a partly received snapshot if the store has a complete
// snapshot that is at least as new. It does nothing while a Receive is running.
func (s *Store) removeStalePartial() error {
	if !s.receiving.TryLock() {
		return nil
	}
	defer s.receiving.Unlock()
	offer, _, err := s.readOffer()
	if newest := s.Newest(); err != nil || newest == nil || newest.Index < offer.Meta.Index {
		return nil
	}
	return s.removePartial()
}

// keepPartial cleans up after a transfer that failed with cause. It saves the received
// data for the next attempt, unless the snapshot is outdated or the disk is full or has
// failed. It returns cause, joined with any error of the cleanup.
func (s *Store) keepPartial(cause error) error {
	if s.partial == nil {
		return cause
	}
	// Discard the received data. After a failed sync, even matching checksums don't prove that it is on disk.
	if errors.Is(cause, ErrStorage) || errors.Is(cause, ErrNoSpace) || errors.Is(cause, ErrStale) {
		return errors.Join(cause, s.removePartial())
	}
	if err := s.partial.suspend(); err != nil {
		return errors.Join(cause, err, s.removePartial())
	}
	return cause
}

// resume finds the position at which a transfer continues after a restart. It keeps the
// complete files whose checksums match, and the synced part of the first incomplete file.
func (p *partial) resume() error {
	for ; p.file < len(p.offer.Files); p.file++ {
		f := p.offer.Files[p.file]
		if info, err := p.disk.fs.Stat(p.name()); err != nil || info.Size() < f.Size {
			break
		}
		// Sync the file while checking it, because it may not have been synced before the restart.
		_, sum, err := p.disk.checksum(p.name(), f.Size+1, true)
		if err != nil {
			return err
		}
		if sum.Sum32() != f.CRC32C {
			break
		}
		p.before += f.Size
	}
	if p.file == len(p.offer.Files) {
		return nil
	}
	offset, want := p.readProgress()
	if offset == 0 || offset > p.offer.Files[p.file].Size {
		return nil
	}
	n, sum, err := p.disk.checksum(p.name(), offset, false)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil && n == offset && sum.Sum32() == want {
		p.offset, p.sum = offset, sum
		p.saved = p.have()
	}
	return err
}

// name returns the path of the file being received.
func (p *partial) name() string { return filepath.Join(p.dir, dataDir, p.offer.Files[p.file].Path) }

// have returns the number of bytes received.
func (p *partial) have() int64 { return p.before + p.offset }

// left returns how many bytes of the file being received are missing.
func (p *partial) left() int64 { return p.offer.Files[p.file].Size - p.offset }

// openFile opens the file being received, for writing.
func (p *partial) openFile() error {
	if err := p.disk.mkdir(filepath.Dir(p.name())); err != nil {
		return err
	}
	if p.offset == 0 { // an existing file is damaged, or belongs to another snapshot
		if err := p.disk.remove(p.name()); err != nil {
			return err
		}
	}
	var err error
	p.open, err = p.disk.fs.OpenReadWrite(p.name())
	return storageError(err)
}

// write appends b to the file being received.
func (p *partial) write(b []byte) error {
	p.sum.Write(b)
	if _, err := p.open.WriteAt(b, p.offset); err != nil {
		return storageError(err)
	}
	p.offset += int64(len(b))
	if p.have()-p.saved < p.saveEvery || p.left() == 0 {
		return nil
	}
	if err := p.open.SyncData(); err != nil {
		return syncError(err)
	}
	return p.saveProgress()
}

// finishFile verifies and syncs the current file once all its bytes have arrived.
func (p *partial) finishFile() error {
	f, sum := p.offer.Files[p.file], p.sum.Sum32()
	if err := p.closeFile(); err != nil {
		return err
	}
	p.offset = 0
	p.sum.Reset()
	// Check the whole file's checksum. Frame checksums cover only the network, not damage on the sender's disk.
	if sum != f.CRC32C {
		return fmt.Errorf("%w: file %q arrived with checksum %08x, not %08x", ErrDamaged, f.Path, sum, f.CRC32C)
	}
	p.file++
	p.before += f.Size
	if p.have()-p.saved < p.saveEvery {
		return nil
	}
	p.saved = p.have()
	return p.disk.syncTree(filepath.Join(p.dir, dataDir))
}

// closeFile syncs and closes the file being received.
func (p *partial) closeFile() error {
	f := p.open
	p.open = nil
	return syncAndClose(f)
}

// suspend saves the progress, so that this or a later process can continue.
func (p *partial) suspend() error {
	if p.open == nil {
		return nil
	}
	if err := p.closeFile(); err != nil {
		return err
	}
	return p.saveProgress()
}

// saveProgress records how much has been received in the PROGRESS file. The caller must have synced that data.
func (p *partial) saveProgress() error {
	if err := p.disk.syncTree(filepath.Join(p.dir, dataDir)); err != nil {
		return err
	}
	rec := make([]byte, 0, progressSize)
	rec = binary.LittleEndian.AppendUint64(rec, uint64(p.file))
	rec = binary.LittleEndian.AppendUint64(rec, uint64(p.offset))
	rec = binary.LittleEndian.AppendUint32(rec, p.sum.Sum32())
	rec = binary.LittleEndian.AppendUint32(rec, crc32.Checksum(rec, castagnoli))
	f, err := p.disk.fs.OpenReadWrite(filepath.Join(p.dir, progressName))
	if err != nil {
		return storageError(err)
	}
	if _, err := f.WriteAt(rec, 0); err != nil {
		return storageError(errors.Join(err, f.Close()))
	}
	if err := syncAndClose(f); err != nil {
		return err
	}
	p.saved = p.have()
	return p.disk.syncDir(p.dir)
}

// readProgress returns the length and checksum of the partly received file, as saved in the PROGRESS file. Both are 0
// if PROGRESS is missing or damaged.
func (p *partial) readProgress() (offset int64, sum uint32) {
	b, err := p.disk.readFile(filepath.Join(p.dir, progressName), progressSize)
	if err != nil || len(b) != progressSize || crc32.Checksum(b[:20], castagnoli) != binary.LittleEndian.Uint32(b[20:]) ||
		binary.LittleEndian.Uint64(b) != uint64(p.file) {
		return 0, 0
	}
	return int64(binary.LittleEndian.Uint64(b[8:])), binary.LittleEndian.Uint32(b[16:])
}

// completePartial adds a snapshot to the store once all its files have been received.
func (s *Store) completePartial(p *partial, pace Pace) (*Snapshot, error) {
	data := filepath.Join(p.dir, dataDir)
	if err := s.disk.syncTree(data); err != nil {
		return nil, err
	}
	m := p.offer
	m.Files = slices.Clone(m.Files)
	for i := range m.Files {
		f := &m.Files[i]
		info, err := s.disk.fs.Stat(filepath.Join(data, f.Path))
		if err != nil {
			return nil, storageError(err)
		}
		if info.Size() != f.Size {
			err := fmt.Errorf("%w: %s has %d bytes, not %d", ErrDamaged, filepath.Join(data, f.Path), info.Size(), f.Size)
			return nil, errors.Join(err, s.removePartial())
		}
		f.Modified = info.ModTime().UnixNano()
	}
	// Let the state machine verify the files: they may have been damaged before the sender computed the checksums.
	if err := s.checkFiles(data, m.Meta.Index, m.Files, pace); err != nil {
		if errors.Is(err, ErrDamaged) {
			err = errors.Join(err, s.removePartial())
		}
		return nil, err
	}
	snap, err := s.publish(p.dir, m, true)
	if err != nil {
		return nil, err
	}
	s.partial = nil
	// Remove the leftovers of the transfer. Normally publish has renamed p.dir, but it leaves p.dir in place if the
	// store already had a snapshot with this index.
	for _, name := range []string{p.dir, filepath.Join(snap.dir, offerName), filepath.Join(snap.dir, progressName)} {
		_ = s.disk.remove(name)
	}
	return snap, nil
}
