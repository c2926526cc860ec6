package archive

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// WriteOptions configures [WriteFull] and [WriteChanges].
type WriteOptions struct {
	Series     string
	Recipients []string // age public keys; none: no encryption
}

// FullOptions configures [WriteFull].
type FullOptions struct {
	WriteOptions
	Time     time.Time           // a time just after the view was taken
	SizeHint int64               // size of the store
	Progress func(percent int)   // may be nil
	Confirm  func(Summary) error // called last; if it fails, no file appears. It may be nil.
}

// WriteFull streams a full backup of v to t. The field Tag of the result is not set.
func WriteFull(ctx context.Context, t target.Target, v journal.View, opt FullOptions) (File, Summary, error) {
	st, err := v.State()
	if err != nil {
		return File{}, Summary{}, err
	}
	at := v.Journal().End
	f := File{Full: true, From: at, To: at, Revision: st.Revision, Time: opt.Time}
	sum := Summary{Revision: st.Revision, Compacted: st.Compacted, Encrypted: len(opt.Recipients) > 0}
	h := headerOf(f)
	if len(st.Quotas) > 0 {
		h.Version = quotaVersion
	}
	f, err = upload(ctx, t, f, h, opt.WriteOptions, opt.SizeHint, func(e *encoder) (_ trailer, err error) {
		if err := e.state(st); err != nil {
			return sum, err
		}
		sum.Hash, err = v.Versions(ctx, func(c etcdsnap.Change) error {
			sum.PlainBytes += int64(len(c.Key) + len(c.Value))
			return e.change(c)
		}, opt.Progress)
		if err == nil && opt.Confirm != nil {
			err = opt.Confirm(sum)
		}
		return sum, err
	})
	if err != nil {
		return File{}, Summary{}, err
	}
	return f, sum, nil
}

// ChangesOptions configures [WriteChanges].
type ChangesOptions struct {
	WriteOptions
	// From and FromRevision are the incremental backup's exclusive starting point. By default, it starts with the
	// oldest change that has not been backed up.
	From         journal.Position
	FromRevision int64
	// Since is the previous backup file's Time, or zero. Until and Now describe the store view being backed up: it must
	// include all changes acknowledged before Until, and must have been opened before Now. To limit the effect of a
	// wrong clock, entry timestamps are clamped to (Since, Now]. If that range is empty, Now is used.
	Since, Until, Now time.Time
	Clocks            Clocks
	// MaxBytes is a soft limit on the file size: the entry that reaches it is the last one written. The file's Time is
	// then set to just before the next entry's time, capped at Until. 0 means no limit.
	MaxBytes int64
}

// WriteChanges uploads the entries of v's journal (the changes that await backup) to t as an incremental backup, oldest
// first. If the journal is empty, the file has From == To, and records that nothing changed up to its Time. The
// result's Tag is not set.
func WriteChanges(ctx context.Context, t target.Target, v journal.View, opt ChangesOptions) (File, error) {
	// 1. Find out where the file ends, because its name and its header say so.
	j := v.Journal()
	from := cmp.Or(opt.From, j.Start)
	f := File{From: from, To: from, Revision: cmp.Or(opt.FromRevision, j.StartRevision), Time: opt.Until}
	times := header{Since: unixNano(opt.Since), Now: opt.Now.UnixNano()}
	var size int64 // before compression
	hasQuotas := false
	if from != j.End {
		const bytesPerEntry = 32 // an estimate, so that entries without keys count too
		errLimit := errors.New("the file has reached its limit")
		var latest int64
		err := v.Entries(ctx, from.Seq, j.End.Seq, func(en *journal.Entry) error {
			latest = max(latest, times.entryTime(en.Stamp))
			if opt.MaxBytes > 0 && size >= opt.MaxBytes {
				f.Time = time.Unix(0, min(latest-1, opt.Until.UnixNano()))
				return errLimit
			}
			f.To, f.Revision, size = en.Position, en.Revision, size+max(en.Bytes, bytesPerEntry)
			hasQuotas = hasQuotas || len(en.Quotas) > 0
			return nil
		}, nil)
		if err != nil && !errors.Is(err, errLimit) {
			return File{}, err
		}
	}

	// 2. Write the file.
	h := headerOf(f)
	h.Since, h.Now = times.Since, times.Now
	if hasQuotas {
		h.Version = quotaVersion
	}
	return upload(ctx, t, f, h, opt.WriteOptions, size, func(e *encoder) (trailer, error) {
		if f.Empty() {
			return opt.Clocks, nil
		}
		// While writing the entries, check that each one follows the previous one. A gap must be noticed now, because
		// the store deletes its own copy of the entries after the upload.
		at := f.From
		err := v.Entries(ctx, f.From.Seq, f.To.Seq, func(en *journal.Entry) error {
			if at = at.Next(en.Stamp, en.Revision); at != en.Position {
				return fmt.Errorf("entry %d of the journal does not follow the one before it", en.Seq)
			}
			return e.entry(en)
		}, e.change)
		return opt.Clocks, err
	})
}

// trailer is the data just before a backup file's checksum: either a [Summary] or [Clocks].
type trailer interface{ encode() []byte }

// upload writes the backup file f to the target, and returns f with its name and size filled in. The callback writes
// the file's records. upload returns only after both the callback and t.Put have finished.
func upload(
	ctx context.Context, t target.Target, f File, h header, opt WriteOptions, sizeHint int64,
	body func(*encoder) (trailer, error),
) (File, error) {
	f.Name, f.Time = f.nameIn(opt.Series), f.Time.UTC()
	if _, _, ok := ParseName(f.Name); !ok {
		return File{}, fmt.Errorf("%s is not a valid name for a file of a backup", f.Name)
	}
	recipients, err := parseRecipients(opt.Recipients)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return File{}, err
	}
	r, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })()
	stored := make(chan error, 1)
	go func(name string) {
		err := t.Put(ctx, name, r, sizeHint)
		r.CloseWithError(err) // the writer gets this error
		stored <- err
	}(f.Name)

	out := &countingWriter{w: w}
	err = writeFile(out, h, recipients, body)
	w.CloseWithError(err)
	if err = cmp.Or(err, <-stored); err != nil {
		return File{}, cmp.Or(ctx.Err(), err)
	}
	f.Size = out.n
	return f, nil
}

type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

// window is the size of zstd's window, and so bounds the memory of writers and readers.
const window = 1 << 20

// compressor holds the buffers with which one backup file is written.
type compressor struct {
	records, file *bufio.Writer
	zstd          *zstd.Encoder
	full          bool
}

// compressors caches one idle compressor each for full backups (key true) and incremental ones (key false). A sync.Pool
// would drop them, because a busy member runs several garbage collections between two backups.
var compressors = map[bool]*atomic.Pointer[compressor]{true: {}, false: {}}

// newCompressor returns a compressor for a full or an incremental backup. Full backups use a more expensive setting,
// which also shrinks non-repetitive data such as base64. For incremental backups, that CPU cost would slow down the
// cluster's writes.
func newCompressor(full bool) *compressor {
	if c := compressors[full].Swap(nil); c != nil {
		return c
	}
	// NewWriter can't fail: the options are valid.
	z, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(window), zstd.WithLowerEncoderMem(true),
		zstd.WithAllLitEntropyCompression(full))
	return &compressor{records: bufio.NewWriterSize(z, 32<<10), file: bufio.NewWriterSize(nil, 128<<10), zstd: z, full: full}
}

func (c *compressor) release() {
	c.zstd.Reset(nil)
	c.records.Reset(c.zstd)
	c.file.Reset(nil)
	compressors[c.full].Store(c)
}

// writeFile writes the header, the body and the trailer of a backup file to w.
func writeFile(w io.Writer, h header, recipients []age.Recipient, body func(*encoder) (trailer, error)) error {
	c := newCompressor(h.Kind == kindFull)
	defer c.release()
	hash := sha256.New()
	c.file.Reset(w)
	out := io.MultiWriter(hash, c.file)
	payload, err := writeHeader(out, h, recipients)
	if err != nil {
		return err
	}
	c.zstd.Reset(payload)
	e := &encoder{w: c.records}
	summary, err := body(e)
	if err != nil {
		return err
	}
	e.ints(tagEnd)
	if err := cmp.Or(e.err, c.records.Flush(), c.zstd.Close(), payload.Close()); err != nil {
		return err
	}
	_, _ = out.Write(summary.encode()) // Flush returns the error
	_, _ = c.file.Write(hash.Sum(nil))
	return c.file.Flush()
}

// writeHeader writes h to w, and returns the writer of the compressed records.
func writeHeader(w io.Writer, h header, recipients []age.Recipient) (payload io.WriteCloser, err error) {
	// Buffer the header that age.Encrypt writes immediately. The file's own header, h, must be written first, and its
	// checksum covers the age header.
	var ageHeader bytes.Buffer
	body := &redirect{&ageHeader}
	payload = body
	if len(recipients) > 0 {
		if payload, err = age.Encrypt(body, recipients...); err != nil {
			return nil, err
		}
	}
	body.Writer = w
	h.AgeBytes = uint32(ageHeader.Len())
	h.CRC = h.checksum(ageHeader.Bytes())
	_, err = w.Write(append(h.encode(), ageHeader.Bytes()...))
	return payload, err
}

// redirect is a writer whose destination can be changed. Close does nothing.
type redirect struct{ io.Writer }

func (*redirect) Close() error { return nil }
