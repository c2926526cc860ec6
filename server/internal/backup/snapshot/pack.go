package snapshot

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/musterhq/muster/internal/storage/unpack"
)

// packing says how a snapshot is stored in a file. The zero value stands for the plain snapshot.
type packing struct {
	compression unpack.Format // gzip, zstd or ""
	archive     unpack.Format // tar, zip or ""
	entry       string        // name of the snapshot in the archive
}

// extensions maps the extensions of file names to the formats that they stand for.
var extensions = map[string]packing{
	".gz":   {compression: unpack.Gzip},
	".gzip": {compression: unpack.Gzip},
	".zst":  {compression: unpack.Zstd},
	".zstd": {compression: unpack.Zstd},
	".tgz":  {compression: unpack.Gzip, archive: unpack.Tar},
	".tzst": {compression: unpack.Zstd, archive: unpack.Tar},
	".tar":  {archive: unpack.Tar},
	".zip":  {archive: unpack.Zip},
}

// packingOf derives the archive format and the compression from a file name's extensions.
func packingOf(name string) packing {
	cut := func() packing {
		ext := filepath.Ext(name)
		name = strings.TrimSuffix(name, ext)
		return extensions[strings.ToLower(ext)]
	}
	p := cut()
	if p.archive == "" && p.compression != "" && strings.EqualFold(filepath.Ext(name), ".tar") {
		p.archive = cut().archive
	}
	if p.entry = filepath.Base(name); p.entry == "." || strings.HasSuffix(name, "/") {
		p.entry = "snapshot.db"
	}
	return p
}

// compresses reports whether p uses compression, either explicitly or as part of a zip archive.
func (p packing) compresses() bool { return p.compression != "" || p.archive == unpack.Zip }

// write writes a snapshot of the given size to w.
func (p packing) write(w io.Writer, snapshot content, size int64) (err error) {
	var layers []io.Closer // the outermost first
	switch p.compression {
	case unpack.Gzip:
		z := gzip.NewWriter(w)
		w, layers = z, append(layers, z)
	case unpack.Zstd:
		z, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1))
		if err != nil {
			return err
		}
		w, layers = z, append(layers, z)
	}
	switch p.archive {
	case unpack.Tar:
		t := tar.NewWriter(w)
		w, layers = t, append(layers, t)
		err = t.WriteHeader(&tar.Header{Name: p.entry, Size: size, Mode: 0o600, ModTime: time.Now().Truncate(time.Second)})
	case unpack.Zip:
		z, h := zip.NewWriter(w), &zip.FileHeader{Name: p.entry, Method: zip.Deflate, Modified: time.Now()}
		h.SetMode(0o600)
		layers = append(layers, z)
		w, err = z.CreateHeader(h)
	}
	if err == nil {
		err = snapshot(w)
	}
	for i := len(layers) - 1; i >= 0 && err == nil; i-- {
		err = layers[i].Close()
	}
	return err
}
