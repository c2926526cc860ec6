package snapshot

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/snapshotv1"
	"github.com/musterhq/muster/internal/storage/fsys"
	library "github.com/musterhq/muster/internal/storage/snapshot"
)

// ProgressKey is a gRPC metadata key for Maintenance.Snapshot. If a client sets it, muster sends progress responses
// while it prepares the file, starting immediately. They have no blob, and their remaining_bytes is the percentage
// still to do. The first response with a blob has the revision in its header. etcd ignores the key.
const ProgressKey = "muster-snapshot-progress"

// Download is one request for the snapshot of a server, or of a program that embeds the library.
type Download struct {
	Conn     grpc.ClientConnInterface
	Body     io.Reader // if not nil, the file of Node.Backup, which is read instead of Conn; Format must be Etcd
	Format   Format
	Progress func(step string, percent int) // is called for each response, with "preparing" or "receiving"; may be nil
	// AllowDoubt asks for the snapshot even if the member is known to hold wrong data.
	AllowDoubt bool
	// Accept, if not nil, is called before the data is received from Conn, when Doubt and Checked are set. Its error
	// ends the download.
	Accept func() error

	Doubt    []string       // see Note.Doubt
	Checked  bool           // the server has reported Doubt; etcd doesn't
	Revision int64          // of the received snapshot; 0 if the server hasn't named it
	Library  *library.Saved // describes the file in Body
}

// SaveAs saves the snapshot to path, syncs and verifies the file, and returns its size. The extension in the name
// argument selects the packaging: gzip, zstd, zip, or tar with optional gzip or zstd. If the file won't fit on the
// disk, SaveAs fails as soon as the size is known, with an error wrapping ENOSPC. After an error, the caller must
// remove the file.
func (d *Download) SaveAs(ctx context.Context, path, name string) (size int64, err error) {
	return writeFile(ctx, path, name, d.Format, func(write func(content, int64) error) error {
		return d.receive(ctx, func(r io.Reader, size int64) error {
			if d.Format != Etcd {
				return write(verifiedNative(r).withChecksum, size)
			}
			return write(contentOf(r), size)
		})
	})
}

// writeFile writes a snapshot to path, syncs and verifies the file, and returns its size. The extension of name selects
// the archive format and compression. produce must call write once, with the plain snapshot and its size.
func writeFile(
	ctx context.Context, path, name string, f Format, produce func(write func(content, int64) error) error,
) (size int64, err error) {
	fs := fsys.FromContext(ctx)
	file, err := fsys.Private(fs).Create(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	p := packingOf(name)
	err = produce(func(plain content, plainSize int64) error {
		size = plainSize
		w := &fsys.LargeWriter{FS: fs, Dir: filepath.Dir(path), File: file}
		if !p.compresses() {
			if err := w.Expect(size); err != nil {
				return err
			}
		}
		buffered := bufio.NewWriterSize(w, bufferSize)
		if err := p.write(buffered, plain, size); err != nil {
			return err
		}
		return buffered.Flush()
	})
	if err == nil {
		err = file.Sync()
	}
	if err != nil {
		return 0, err
	}
	if f != Etcd && p.compression == "" && p.archive == "" {
		return size, nil // this process has computed the SHA-256 of exactly these bytes
	}
	return verifyFile(ctx, fs, path)
}

// verifyFile verifies the snapshot at path, and returns the size of the file.
func verifyFile(ctx context.Context, fs fsys.FS, path string) (size int64, err error) {
	file, err := fs.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), verify(ctx, file, Options{Library: true})
}

// Stream writes the snapshot to w, verifies it on the way, and returns its size. After an error, what was
// written must not be used.
func (d *Download) Stream(ctx context.Context, w io.Writer) (size int64, err error) {
	err = d.receive(ctx, func(r io.Reader, announced int64) error {
		if d.Format != Etcd {
			size = announced
			return verifiedNative(r).withChecksum(w)
		}
		read, err := scan(ctx, io.TeeReader(r, w), false)
		if err == nil {
			size = read.size
		}
		return err
	})
	return size, err
}

var errOnlyEtcd = errors.New("this member can't save a native snapshot, because it runs etcd, or muster " +
	"before 0.6.0; leave out --format, and then run `muster snapshot convert FILE NEW-FILE --format native`")

// receive requests the snapshot, and passes the stream to the callback once the server has announced its size.
func (d *Download) receive(ctx context.Context, use func(io.Reader, int64) error) error {
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx, ProgressKey, "1", FormatKey, string(d.Format)))
	defer cancel()
	progress := d.Progress
	if progress == nil {
		progress = func(string, int) {}
	}
	if d.Body != nil {
		return d.receiveBody(progress, use)
	}
	if d.AllowDoubt {
		ctx = metadata.AppendToOutgoingContext(ctx, AllowDoubtKey, "1")
	}
	stream, err := pb.NewMaintenanceClient(d.Conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return err
	}
	m, err := stream.Recv()
	if err == nil && d.Format != Etcd && m.Version != string(d.Format) {
		return errOnlyEtcd
	}
	if err == nil {
		err = d.accept(stream)
	}
	for ; err == nil && len(m.Blob) == 0; m, err = stream.Recv() {
		progress("preparing", 100-int(m.RemainingBytes))
	}
	if err == io.EOF {
		return etcdsnap.Damaged("the server has sent nothing")
	}
	if err != nil {
		return err
	}
	d.Revision = m.GetHeader().GetRevision()
	size := int64(len(m.Blob)) + int64(m.RemainingBytes) + ChecksumLen // remaining_bytes omits the checksum
	return use(&blobReader{stream: stream, blob: m.Blob, size: size, progress: progress}, size)
}

// accept reads the doubt in the header of a stream that has delivered a response, and calls d.Accept.
func (d *Download) accept(stream grpc.ClientStream) error {
	header, err := stream.Header()
	values := header.Get(DoubtKey)
	if d.Checked = len(values) > 0; d.Checked {
		err = json.Unmarshal([]byte(values[0]), &d.Doubt)
	}
	if err != nil || d.Accept == nil {
		return err
	}
	return d.Accept()
}

// receiveBody is like receive, for d.Body.
func (d *Download) receiveBody(progress func(string, int), use func(io.Reader, int64) error) (err error) {
	var head bytes.Buffer
	if d.Library, err = library.ReadSaved(io.TeeReader(d.Body, &head)); err != nil {
		return err
	}
	d.Doubt, d.Checked = d.Library.Doubt, true
	received := &counter{report: func(n int64) { progress("receiving", int(100*n/d.Library.Size)) }}
	return use(io.TeeReader(io.MultiReader(&head, d.Body), received), d.Library.Size)
}

// verifiedNative returns a function that copies a native snapshot from r to a writer, verifying its CRCs on the way.
func verifiedNative(r io.Reader) content {
	return func(w io.Writer) error {
		if _, err := snapshotv1.Verify(io.TeeReader(r, w)); err != nil {
			return err
		}
		return contentOf(r)(w) // the padding
	}
}

// blobReader reads the blobs in the responses of Maintenance.Snapshot.
type blobReader struct {
	stream     pb.Maintenance_SnapshotClient
	blob       []byte // received, and not read yet
	read, size int64
	progress   func(step string, percent int)
}

// Read implements io.Reader.
func (r *blobReader) Read(b []byte) (int, error) {
	for len(r.blob) == 0 {
		r.progress("receiving", int(100*r.read/max(r.size, r.read, 1)))
		m, err := r.stream.Recv()
		if err != nil {
			return 0, err
		}
		r.blob = m.Blob
	}
	n := copy(b, r.blob)
	r.blob, r.read = r.blob[n:], r.read+int64(n)
	return n, nil
}
