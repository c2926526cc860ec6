package snapshot

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/bzip2"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/unpack"
)

// packed returns content in the format that the name stands for.
func packed(t *testing.T, name string, content []byte) []byte {
	t.Helper()
	var out bytes.Buffer
	must(t, packingOf(name).write(&out, contentOf(bytes.NewReader(content)), int64(len(content))))
	return out.Bytes()
}

type entry struct {
	name    string
	content []byte
}

func tarOf(t *testing.T, entries ...entry) []byte {
	t.Helper()
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, e := range entries {
		must(t, w.WriteHeader(&tar.Header{Name: e.name, Size: int64(len(e.content))}))
		w.Write(e.content)
	}
	must(t, w.Close())
	return out.Bytes()
}

func zipOf(t *testing.T, entries ...entry) []byte {
	t.Helper()
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, e := range entries {
		f, err := w.Create(e.name)
		must(t, err)
		f.Write(e.content)
	}
	must(t, w.Close())
	return out.Bytes()
}

func TestPackedSnapshotsGiveTheSameResult(t *testing.T) {
	_, saved, old := sample(t, 100)
	opt := Options{TempDir: t.TempDir()}
	for _, plain := range [][]byte{saved, old} {
		want, err := extract(t, bytes.NewReader(plain), opt)
		must(t, err)
		folder := []entry{
			{"./backup/", nil},
			{"./backup/notes.txt", []byte("notes")},
			{"./backup/" + strings.Repeat("long", 50), plain},
			{"./backup/manifests.tar.gz", packed(t, "pod.yaml.tar.gz", []byte("kind: Pod"))},
		}
		files := map[string][]byte{
			"folder in tar.gz":  packed(t, ".gz", tarOf(t, folder...)),
			"folder in zip":     zipOf(t, folder...),
			"gzip in tar":       tarOf(t, entry{"../a.db.gz", packed(t, ".gz", plain)}),
			"zip in tar":        tarOf(t, entry{"/a.zip", packed(t, "a.zip", plain)}),
			"two gzip members":  slices.Concat(packed(t, ".gz", plain[:100]), packed(t, ".gz", plain[100:])),
			"padded gzip":       slices.Concat(packed(t, ".tgz", plain), make([]byte, 1000)),
			"padded zstd":       slices.Concat(packed(t, ".zst", plain), make([]byte, 1000)),
			"skippable in zstd": slices.Concat([]byte("\x50\x2a\x4d\x18\x01\x00\x00\x00x"), packed(t, ".zst", plain)),
		}
		for _, name := range []string{"a.gz", "a.zst", "a.zip", "a.tar", "a.tar.zst"} {
			files[name] = packed(t, name, plain)
		}
		for name, file := range files {
			got, err := extract(t, fileAt(t, 0, file), opt)
			if err != nil || got != want {
				t.Errorf("%s: got the sum %x, %v; want %x", name, got, err, want)
			}
			if err := Verify(t.Context(), iotest.HalfReader(bytes.NewReader(file))); err != nil {
				t.Errorf("%s as a stream: %v", name, err)
			}
			wantEmpty(t, opt.TempDir)
		}
	}
}

func TestNameSelectsTheFormat(t *testing.T) {
	for name, want := range map[string]packing{
		"dir.gz/a.db":    {entry: "a"},
		"dir/a.db.GZ":    {unpack.Gzip, "", "a.db"},
		"a.db.tar.zst":   {unpack.Zstd, unpack.Tar, "a.db"},
		"a.tgz":          {unpack.Gzip, unpack.Tar, "a"},
		"snapshot-1.zip": {"", unpack.Zip, "snapshot-1"},
		"dir/.tar":       {"", unpack.Tar, "snapshot.db"},
	} {
		if got := packingOf(name); got != want {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
}

func TestArchiveMustHoldOneSnapshot(t *testing.T) {
	_, saved, old := sample(t, 100)
	for _, pack := range []func(*testing.T, ...entry) []byte{tarOf, zipOf} {
		several := pack(t, entry{"cut.db", saved[:8192]}, entry{"./a/new.db", saved}, entry{"old.gz", packed(t, ".gz", old)})
		unreadable := pack(t, entry{"old.db", old}, entry{"new.db.zst", packed(t, ".zst", saved)[:40]})
		for _, c := range []struct {
			archive     []byte
			entry, says string
			size        int
		}{
			{archive: several, says: `3 snapshots; choose one with --entry: "cut.db", "a/new.db", "old.gz"`},
			{archive: several, entry: "./a/new.db", size: len(saved)},
			{archive: several, entry: "old.gz", size: len(old)},
			{archive: several, entry: "cut.db", says: `"cut.db": the file does not end with a checksum`},
			{archive: several, entry: "a", says: `a snapshot named "a"`},
			{archive: unreadable, says: `"new.db.zst": damaged snapshot: the zstd file is incomplete`},
			{archive: unreadable, entry: "old.db", size: len(old)},
			{archive: pack(t, entry{"notes", []byte("text")}), says: "none of the files in it"},
		} {
			opt := Options{Entry: c.entry, TempDir: t.TempDir()}
			info, err := Describe(t.Context(), bytes.NewReader(c.archive), opt)
			if info.Bytes != int64(c.size) || (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
				t.Errorf("entry %q: %d bytes, %v; want %d bytes, %q", c.entry, info.Bytes, err, c.size, c.says)
			}
			wantEmpty(t, opt.TempDir)
		}
	}
}

func TestTruncatedArchivesAreRefused(t *testing.T) {
	_, saved, _ := sample(t, 100)
	broken := errors.New("broken")
	opt := Options{TempDir: t.TempDir(), SkipHashCheck: true}
	for _, name := range []string{"a.gz", "a.zst", "a.zip", "a.tar", "a.tar.gz", "a.tar.zst"} {
		file := packed(t, name, saved)
		end := len(file)
		if name == "a.tar" {
			end = blockLen + len(saved) // only zeros follow
		}
		for _, at := range []int{end / 4, end / 2, end - 20, end - 1} {
			if _, err := extract(t, bytes.NewReader(file[:at]), opt); !errors.Is(err, etcdsnap.ErrDamaged) {
				t.Errorf("%s, cut at byte %d of %d: %v", name, at, len(file), err)
			}
			_, err := extract(t, io.MultiReader(bytes.NewReader(file[:at]), iotest.ErrReader(broken)), opt)
			if !errors.Is(err, broken) || errors.Is(err, etcdsnap.ErrDamaged) {
				t.Errorf("%s, the reader fails at byte %d: %v", name, at, err)
			}
			wantEmpty(t, opt.TempDir)
		}
	}
}

func TestNestingIsLimited(t *testing.T) {
	_, file, _ := sample(t, 100)
	for range 7 {
		file = packed(t, ".gz", file)
	}
	if err := Verify(t.Context(), bytes.NewReader(file)); err == nil || !strings.Contains(err.Error(), "nested") {
		t.Error(err)
	}
}

func TestSpaceIsCheckedBeforeUnpacking(t *testing.T) {
	_, saved, _ := sample(t, 100)
	if size := etcdsnap.MinSize(saved); size < int64(len(saved))/2 || size > int64(len(saved)) {
		t.Errorf("the first page of %d bytes announces %d", len(saved), size)
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	must(t, w.WriteHeader(&tar.Header{Name: "huge.db", Size: 1 << 60}))
	w.Write(saved)
	if _, err := Describe(t.Context(), &archive, Options{}); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("%v, want ENOSPC", err)
	}
}

// A container often can write only to the volume that is its data directory.
func TestCopyInTheDataDirectoryDoesNotDisturbARestore(t *testing.T) {
	if _, err := os.Stat("/proc/self/fd"); err != nil {
		t.Skip("the copy is in the temporary directory:", err)
	}
	_, saved, _ := sample(t, 100)
	dir := t.TempDir()
	t.Setenv("TMPDIR", "")
	if got := fsys.TempDirFor(fsys.OS, filepath.Join(dir, "a", "b")); got != dir {
		t.Errorf("the copy is in %s, want %s", got, dir)
	}
	f, err := Open(t.Context(), bytes.NewReader(packed(t, ".gz", saved)), Options{TempDir: dir})
	must(t, err)
	defer f.Close()
	wantEmpty(t, dir)
}

// Go has no writer for bzip2, so the program bzip2 has compressed a snapshot of sample.
func TestBzip2(t *testing.T) {
	file, err := os.ReadFile("testdata/sample.db.bz2")
	must(t, err)
	plain, err := io.ReadAll(bzip2.NewReader(bytes.NewReader(file)))
	must(t, err)
	want, err := extract(t, bytes.NewReader(plain), Options{})
	must(t, err)
	for name, file := range map[string][]byte{"alone": file, "in tar": tarOf(t, entry{"a.db.bz2", file})} {
		if got, err := extract(t, bytes.NewReader(file), Options{}); err != nil || got != want {
			t.Errorf("%s: got the sum %x, %v; want %x", name, got, err, want)
		}
	}
	if err := Verify(t.Context(), bytes.NewReader(file[:len(file)-1])); err == nil {
		t.Error("a file without the end of its checksum was accepted")
	}
}
