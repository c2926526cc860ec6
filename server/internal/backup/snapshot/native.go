package snapshot

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/internal/kv"
)

// Format is the format in which a snapshot is saved.
type Format string

// Snapshot file formats. Clients send these values to servers.
const (
	Etcd                Format = ""
	Native              Format = "native"
	NativeWithCompacted Format = "native-with-compacted"
)

// FormatKey is the gRPC metadata key by which a client of Maintenance.Snapshot asks muster for a native [Format]. A
// server that supports the key confirms the format in the field Version of its first response. Only the client
// computes the SHA-256 of a native snapshot, because the CRCs in the file already protect the transfer.
const FormatKey = "muster-snapshot-format"

// export starts a copy of s with the format and the note of opt.
func export(ctx context.Context, s Store, opt SaveOptions) (*kv.Export, error) {
	note, err := opt.Note.encode()
	if err != nil {
		return nil, err
	}
	switch opt.Format {
	case Etcd:
		return s.Export(ctx, note, opt.Progress)
	case Native, NativeWithCompacted:
		keep := opt.Format == NativeWithCompacted
		return s.ExportNative(ctx, kv.NativeOptions{KeepCompacted: keep, Progress: opt.Progress, Note: note})
	}
	return nil, fmt.Errorf("this release can't save a snapshot in the format %.40q", opt.Format)
}
