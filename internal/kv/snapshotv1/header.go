package snapshotv1

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"path"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/storage/filekind"
)

// Header describes the contents of a snapshot file.
type Header struct {
	Version   int    `json:"version"`  // of the format
	Applied   uint64 `json:"applied"`  // index of the last entry of the log that is in it
	Revision  int64  `json:"revision"` // of the last write
	Compacted int64  `json:"compacted"`
	Files     []File `json:"files"` // in the order in which they follow

	etcdsnap.Note
}

// File describes one file in a snapshot file.
type File struct {
	Path string `json:"path"` // relative, with slashes, clean
	Size int64  `json:"size"` // bytes
}

const (
	magic       = "MUSTBAK1"
	headLen     = len(magic) + 8
	version     = 1
	blobVersion = 2 // of a file with Pebble's blob files
	blockLen    = 512
	maxHeader   = 64 << 20
	maxTotal    = 1 << 50 // bytes in all files together
	crcLen      = 4
	bufferSize  = 256 << 10
)

// Size returns the length of the snapshot file in bytes, without the SHA-256 at its end.
func (h *Header) Size() (int64, error) {
	b, err := h.encode()
	return h.sizeAfter(len(b)), err
}

func (h *Header) sizeAfter(head int) int64 {
	n := int64(head+len(h.Files)*crcLen) + h.Content()
	return (n + blockLen - 1) / blockLen * blockLen
}

// Content returns the total size of the files in bytes.
func (h *Header) Content() (n int64) {
	for _, f := range h.Files {
		n += f.Size
	}
	return n
}

func (h *Header) encode() ([]byte, error) {
	body, err := json.Marshal(h)
	if err != nil {
		return nil, fmt.Errorf("encode the header of a snapshot: %w", err)
	}
	out := make([]byte, 0, headLen+len(body))
	out = append(out, magic...)
	out = binary.LittleEndian.AppendUint32(out, uint32(len(body)))
	out = binary.LittleEndian.AppendUint32(out, crc32.Checksum(body, castagnoli))
	return append(out, body...), nil
}

// Detect reports whether a file looks like a snapshot file, given its first bytes. It rejects files written by
// Node.Backup, even though they have the same magic number.
func Detect(start []byte) bool {
	return bytes.HasPrefix(start, []byte(magic)) && filekind.Of(start) != filekind.LibraryBackup
}

func readHeader(r io.Reader) (h Header, err error) {
	head := make([]byte, headLen)
	if _, err := io.ReadFull(r, head); err != nil {
		return h, cut(err, "in its header")
	}
	if !Detect(head) {
		return h, etcdsnap.Damaged("it is not a snapshot of muster")
	}
	length := binary.LittleEndian.Uint32(head[len(magic):])
	if length > maxHeader {
		return h, etcdsnap.Damaged("a header of %d bytes", length)
	}
	body := make([]byte, length)
	if _, err := io.ReadFull(r, body); err != nil {
		return h, cut(err, "in its header")
	}
	if crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(head[len(magic)+4:]) {
		return h, etcdsnap.Damaged("the checksum of its header does not match")
	}
	if err := json.Unmarshal(body, &h); err != nil {
		return h, etcdsnap.Damaged("header: %v", err)
	}
	return h, h.check()
}

func (h *Header) check() error {
	if h.Version != version && h.Version != blobVersion {
		return fmt.Errorf("the snapshot has format %d, this version reads up to %d: use the release that wrote it",
			h.Version, blobVersion)
	}
	var total int64
	seen := map[string]bool{}
	for _, f := range h.Files {
		bad := f.Path == "." || path.Clean(f.Path) != f.Path || strings.ContainsAny(f.Path, "\\:\x00") ||
			!filepath.IsLocal(filepath.FromSlash(f.Path))
		if bad || seen[f.Path] || f.Size < 0 || f.Size > maxTotal-total {
			return etcdsnap.Damaged("the header lists an invalid file %.80q of %d bytes", f.Path, f.Size)
		}
		seen[f.Path] = true
		total += f.Size
	}
	return nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)
