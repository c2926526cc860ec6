package snapshot

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"

	"github.com/musterhq/muster/internal/kvshared/snapshotv1"
	"github.com/musterhq/muster/kv"
)

// Format is the format in which a snapshot is saved.
type Format string

// These are the formats. Their values are sent to servers.
const (
	Etcd                Format = ""
	Native              Format = "native"
	NativeWithCompacted Format = "native-with-compacted"
)

// FormatKey is the gRPC metadata key by which a client of Maintenance.Snapshot asks muster for a native [Format]. A
// server that knows the key repeats the value as the version in its first response. The server doesn't send the SHA-256,
// which would double the cost: the CRCs in the file protect the transfer.
const FormatKey = "muster-snapshot-format"

func (f Format) export(ctx context.Context, s Store, progress func(percent int)) (*kv.Export, error) {
	switch f {
	case Etcd:
		return s.Export(ctx, progress)
	case Native, NativeWithCompacted:
		return s.ExportNative(ctx, kv.NativeOptions{KeepCompacted: f == NativeWithCompacted, Progress: progress})
	}
	return nil, fmt.Errorf("this release can't save a snapshot in the format %.40q", f)
}

// completeNative copies a native snapshot as a server sends it, verifies it on the way, and appends the SHA-256.
func completeNative(w io.Writer, r io.Reader) error {
	sum, buffered := sha256.New(), bufio.NewWriterSize(w, bufferSize)
	both := io.MultiWriter(sum, buffered)
	if _, err := snapshotv1.Verify(io.TeeReader(r, both)); err != nil {
		return err
	}
	if _, err := io.Copy(both, r); err != nil { // the padding
		return err
	}
	_, err := buffered.Write(sum.Sum(nil))
	return cmp.Or(err, buffered.Flush())
}
