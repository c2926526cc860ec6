package archive

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"slices"
	"syscall"

	"github.com/klauspost/compress/zstd"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// Check reads a backup file back, verifies its checksum, and compares its header with its name. It needs no private
// key. It returns the summary of a full backup. For a file of changes, only the field Encrypted is set.
func Check(ctx context.Context, t target.Target, f File) (summary Summary, err error) {
	err = readFile(ctx, t, &f, func(part *reader) (err error) {
		summary, err = part.finish()
		return err
	})
	return summary, err
}

// EndsEncrypted reports whether the newest backups of s are encrypted, judging by the catalog or the newest file. A
// damaged or missing file counts as encrypted if strict is set, and is skipped otherwise.
func (s *Series) EndsEncrypted(ctx context.Context, t target.Target, strict bool) (encrypted bool, err error) {
	if s.Catalog.Encrypted {
		return true, nil
	}
	files := slices.Concat(s.Fulls, s.Changes)
	if strict {
		files = append(files, s.Missing...)
	}
	slices.SortFunc(files, func(a, b File) int { return cmp.Or(cmp.Compare(b.To.Seq, a.To.Seq), b.Time.Compare(a.Time)) })
	for _, f := range files {
		if f.Merged { // its first part may be much older
			continue
		}
		if encrypted, err = isEncrypted(ctx, t, f); err == nil || !ConcernsOneFile(ctx, t, s.Name, err) {
			break
		}
		if strict {
			return true, nil
		}
	}
	return encrypted, err
}

// HoldsEncrypted reports whether s has any encrypted backup. It reads the headers of all full backups, because each
// period of encryption begins with one. It skips a damaged file, unless no full backup is readable.
func (s *Series) HoldsEncrypted(ctx context.Context, t target.Target) (encrypted bool, err error) {
	if encrypted, err = s.EndsEncrypted(ctx, t, false); encrypted || err != nil {
		return encrypted, err
	}
	var damage []error
	for _, f := range s.Fulls {
		switch encrypted, err := isEncrypted(ctx, t, f); {
		case errors.Is(err, ErrDamaged), errors.Is(err, fs.ErrNotExist): // its cluster may have just deleted it
			damage = append(damage, err)
		case encrypted || err != nil:
			return encrypted, err
		}
	}
	if len(damage) > 0 && len(damage) == len(s.Fulls) {
		return false, damage[0]
	}
	return false, nil
}

// isEncrypted reports whether the header of f says that the file is encrypted.
func isEncrypted(ctx context.Context, t target.Target, f File) (encrypted bool, err error) {
	err = readFile(ctx, t, &f, func(r *reader) error {
		encrypted = r.header.AgeBytes > 0
		return errStop
	})
	return encrypted, err
}

// CheckHealth is like [Check], but also returns the file's health. That is Unchecked if the error affects the whole
// backup target rather than just f.
func CheckHealth(ctx context.Context, t target.Target, series string, f File) (_ Health, err error) {
	for range 2 { // the first error may be from an outage that has just ended
		switch _, err = Check(ctx, t, f); {
		case err == nil:
			return Intact, nil
		case errors.Is(err, ErrDamaged):
			return Damaged, err
		case errors.Is(err, fs.ErrNotExist):
			return Missing, err
		case errors.Is(err, target.ErrArchived):
			return Archived, err
		case !ConcernsOneFile(ctx, t, series, err):
			return Unchecked, err
		}
	}
	return Unreadable, err
}

// reader reads one backup file. Its Read method returns the bytes before the trailer.
type reader struct {
	ctx  context.Context
	file File
	src  *bufio.Reader
	hash hash.Hash
	// failed holds any storage or context error. It is saved because decryption and decompression would make it look
	// like file damage.
	failed error
	ended  bool // src has reached the end of the file

	header    header
	ageHeader []byte
	progress  func(bytes int) // may be nil
}

// newReader reads and checks the header of f.
func newReader(ctx context.Context, src io.Reader, f File) (*reader, error) {
	r := &reader{ctx: ctx, file: f, hash: sha256.New()}
	r.src = bufio.NewReaderSize(src, int(min(max(f.Size, 4<<10), 256<<10)))
	h := &r.header
	if err := binary.Read(r, binary.BigEndian, h); err != nil {
		return nil, cmp.Or(r.failed, damaged(f.Name, "it is too short"))
	}
	switch {
	case h.Magic != magic:
		return nil, damaged(f.Name, "it does not begin like a backup")
	case h.Version > quotaVersion:
		// An unknown format version means that either a newer release wrote the file, or the header is damaged. To find
		// out which, verify the checksum, which is at the end of the file in every version.
		_, err := r.finish()
		return nil, cmp.Or(err, newerFormat(f.Name, int(h.Version)))
	}
	r.ageHeader = make([]byte, min(h.AgeBytes, maxAgeBytes))
	if _, err := io.ReadFull(r, r.ageHeader); err != nil || h.CRC != h.checksum(r.ageHeader) {
		return nil, cmp.Or(r.failed, damaged(f.Name, "the checksum of its header is wrong"))
	}
	if !h.describes(f) {
		return nil, damaged(f.Name, "it has the content of another file")
	}
	return r, nil
}

func (r *reader) Read(p []byte) (int, error) {
	if r.failed = cmp.Or(r.failed, r.ctx.Err()); r.failed != nil {
		return 0, r.failed
	}
	if !r.ended {
		_, err := r.src.Peek(trailerLen + 1)
		if r.ended = err == io.EOF; err != nil && !r.ended {
			r.failed = &fileError{r.file.Name, fmt.Errorf("read %s: %w", r.file.Name, err)}
			return 0, r.failed
		}
	}
	n := r.src.Buffered() - trailerLen
	if n <= 0 {
		return 0, io.EOF
	}
	n, _ = r.src.Read(p[:min(n, len(p))]) // can't fail: the bytes are buffered
	r.hash.Write(p[:n])
	if r.progress != nil {
		r.progress(n)
	}
	return n, nil
}

// finish reads the rest of the file and verifies its checksum.
func (r *reader) finish() (Summary, error) {
	if _, err := io.Copy(io.Discard, r); err != nil {
		return Summary{}, err
	}
	trailer, _ := r.src.Peek(r.src.Buffered())
	if len(trailer) == trailerLen {
		r.hash.Write(trailer[:summaryLen])
		if bytes.Equal(r.hash.Sum(nil), trailer[summaryLen:]) {
			return decodeSummary(r.header, trailer), nil
		}
	}
	return Summary{}, damaged(r.file.Name, "its checksum is wrong; it was changed or cut short")
}

// payload returns the body of the backup file, decrypted but still compressed.
func (r *reader) payload(keys *Keys) (io.Reader, error) {
	if len(r.ageHeader) == 0 {
		return r, nil
	}
	plain, err := keys.decrypt(r.file.Name, io.MultiReader(bytes.NewReader(r.ageHeader), r))
	return plain, cmp.Or(r.failed, err)
}

// decode passes a decoder for the backup file's records to the callback, and then verifies the file. The callback sees
// unverified data, so the caller must discard its results if decode fails.
func (r *reader) decode(keys *Keys, z *decompressor, read func(*decoder) error) (Summary, error) {
	payload, err := r.payload(keys)
	if err != nil {
		return Summary{}, err
	}
	d := z.open(payload)
	readErr := read(d)
	if errors.Is(readErr, syscall.ENOSPC) {
		return Summary{}, readErr
	}
	// The checksum is examined first, because damage can cause any other error.
	summary, err := r.finish()
	switch {
	case err != nil:
		return Summary{}, err
	case readErr != nil:
		return Summary{}, fmt.Errorf("%s: %w", r.file.Name, readErr)
	case d.err != nil:
		return Summary{}, damaged(r.file.Name, "%v", d.err)
	}
	return summary, nil
}

// decompressor holds reusable buffers for reading one backup file at a time. The zero value is ready to use.
// Decompressors are not pooled globally, because a zstd decoder contains a channel, which synctest bubbles can't share.
type decompressor struct {
	zstd    *zstd.Decoder
	records *bufio.Reader
}

// open returns a decoder of the compressed records in payload. It is valid until the next call.
func (z *decompressor) open(payload io.Reader) *decoder {
	if z.zstd == nil { // NewReader can't fail: the options are constant
		z.zstd, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8*window))
		z.records = bufio.NewReaderSize(nil, 32<<10)
	}
	z.records.Reset(z.zstd)
	return &decoder{r: z.records, err: z.zstd.Reset(payload)}
}
