package typed

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/musterhq/muster/typed/internal/exact"
)

// extension is the part of a snapshot that muster 0.6.0 doesn't know:
//
//	windows: count, and for each: window, seq
//	item fields: count, and each path
//
// That release refuses a snapshot with an additional field, but must load snapshots during an upgrade. So the extension
// is encoded as dummy entries in the snapshot's list of failed commands (see reports.save), 16 bytes in each, padded
// with zeros. Their sequence number is that of the last command whose outcome needs no report, so they are never used.
type extension struct {
	windows    keyWindows
	itemFields []string // see exact.ItemFields
}

// insertInto adds x to the output of reports.save, for a snapshot at the sequence number seq.
func (x extension) insertInto(unreported []byte, seq uint64) []byte {
	data := appendUvarints(nil, uint64(len(x.windows)))
	for _, w := range x.windows {
		data = appendUvarints(data, uint64(w.window), w.seq)
	}
	data = appendUvarints(data, uint64(len(x.itemFields)))
	for _, path := range x.itemFields {
		data = appendBytes(data, path)
	}
	if len(unreported) == 0 {
		unreported = []byte{0}
	}
	reported, failures := splitUnreported(unreported, seq)
	b := slices.Clone(unreported[:len(unreported)-len(failures.Buffered())])
	for chunk := range slices.Chunk(data, 16) {
		var padded [16]byte
		copy(padded[:], chunk)
		b = appendUvarints(b, reported, binary.LittleEndian.Uint64(padded[:]), binary.LittleEndian.Uint64(padded[8:]))
	}
	return append(b, failures.Buffered()...)
}

// readExtension returns what insertInto has added, or the zero value if the snapshot has no extension.
func readExtension(unreported []byte, seq uint64) (x extension) {
	var data []byte
	reported, failures := splitUnreported(unreported, seq)
	for _, f := range readFailures(&failures) {
		if f.seq == reported {
			data = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(data, f.cause), f.state)
		}
	}
	in := exact.NewInput(data, nil)
	for range in.Length() {
		x.windows = append(x.windows, keyWindow{time.Duration(in.Uvarint()), in.Uvarint()})
	}
	for range in.Length() {
		x.itemFields = append(x.itemFields, string(in.Bytes()))
	}
	return x
}

// splitUnreported parses the output of reports.save, for a snapshot at the sequence number seq. It returns the sequence
// number up to which no outcome needs a report, and the encoded failures.
func splitUnreported(unreported []byte, seq uint64) (reported uint64, failures exact.Input) {
	in := exact.NewInput(unreported, nil)
	for range in.Length() {
		seq = min(seq, in.Uvarint()-1)
	}
	return seq, in
}
