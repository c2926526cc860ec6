package snapshot

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

func TestImageSurvivesReopening(t *testing.T) {
	onBoth(t, func(t *testing.T, fs fsys.FS, dir string) {
		dir = filepath.Join(dir, "snapshot")
		s := openStore(t, fs, dir)
		if s.Newest() != nil {
			t.Fatal("an empty store has an image")
		}
		want := someContents(1)
		i := mustCommit(t, s, 10, want)
		if i.Size() != 3000+2*blockSize+17+500 {
			t.Fatalf("size is %d", i.Size())
		}
		again := openStore(t, fs, dir).Newest()
		sameContents(t, again, want)
		if m := testMeta(10); again.Index != 10 || again.Term != 7 || !proto.Equal(again.ConfState, m.ConfState) ||
			!reflect.DeepEqual(again.Membership, m.Membership) {
			t.Fatalf("got %+v", again.Meta)
		}
	})
}

func TestGenesisImageHasNoFiles(t *testing.T) {
	fs := crashfs.New()
	m := testMeta(1)
	m.Term = 1
	if _, err := commit(openStore(t, fs, "/s"), m, nil); err != nil {
		t.Fatal(err)
	}
	s := openStore(t, fs, "/s")
	sameContents(t, s.Newest(), contents{})
	o := mustTransfer(t, s.Newest(), openStore(t, crashfs.New(), "/r"))
	sameContents(t, o.img, contents{})
}

func TestMetaJSON(t *testing.T) {
	m := testMeta(5)
	b, err := json.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	var got Meta
	if err := json.Unmarshal(b, &got); err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(m.ConfState, got.ConfState) || !strings.Contains(string(b), `"voters":["0000000000000001","8000000000000005"]`) {
		t.Fatalf("%s became %+v", b, got)
	}
}

func TestDrafts(t *testing.T) {
	fs := crashfs.New()
	s := openStore(t, fs, "/s")
	d, err := s.Draft()
	if err != nil {
		t.Fatal(err)
	}
	if err := checkpoint(fs, d.Dir(), someContents(1)); err != nil {
		t.Fatal(err)
	}
	if openStore(t, fs, "/s"); len(names(t, s)) != 0 {
		t.Fatalf("an unfinished draft stays after a restart: %q", names(t, s))
	}
	first := mustCommit(t, s, 10, someContents(1))
	if same := mustCommit(t, s, 10, someContents(2)); same != first {
		t.Error("a second image at the same index took the place of the first")
	}
	if _, err := commit(s, testMeta(9), nil); !errors.Is(err, ErrStale) {
		t.Errorf("an older image: %v", err)
	}
	if _, err := commit(s, Meta{Index: 11}, nil); !errors.Is(err, ErrInvalid) {
		t.Errorf("no configuration: %v", err)
	}
	if _, err := commit(s, testMeta(11), contents{"a\\b": nil}); !errors.Is(err, ErrInvalid) {
		t.Errorf("a name that is no path elsewhere: %v", err)
	}
	if l := names(t, s); len(l) != 1 {
		t.Errorf("left behind: %q", l)
	}
}

// readsFS calls read for each read of a file that was opened for reading.
type readsFS struct {
	fsys.FS
	read func(name string)
}

func (r readsFS) Open(name string) (fsys.File, error) {
	f, err := r.FS.Open(name)
	return readsFile{f, func() { r.read(name) }}, err
}

type readsFile struct {
	fsys.File
	read func()
}

func (r readsFile) Read(b []byte) (int, error) {
	r.read()
	return r.File.Read(b)
}

// Files that are hard links to those of the image before are not read again;
// everything else is, whatever its size and time.
func TestChecksumsAreReusedForHardLinksOnly(t *testing.T) {
	dir := t.TempDir()
	read := map[string]int{}
	s := openStore(t, readsFS{fsys.OS, func(name string) {
		if strings.Contains(name, draftPrefix) {
			read[filepath.Base(name)]++
		}
	}}, filepath.Join(dir, "snapshot"))
	first := mustCommit(t, s, 10, contents{"linked": noise(1, 100), "rewritten": noise(2, 100)})
	clear(read)

	d, err := s.Draft()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Link(filepath.Join(first.Dir(), "linked"), filepath.Join(d.Dir(), "linked")); err != nil {
		t.Fatal(err)
	}
	other := filepath.Join(d.Dir(), "rewritten") // same name, size and time; other bytes
	if err := os.WriteFile(other, noise(3, 100), 0o644); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(filepath.Join(first.Dir(), "rewritten"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(other, info.ModTime(), info.ModTime()); err != nil {
		t.Fatal(err)
	}
	second, err := d.Commit(testMeta(11))
	if err != nil {
		t.Fatal(err)
	}
	if read["linked"] != 0 || read["rewritten"] == 0 {
		t.Errorf("reads: %v", read)
	}
	sameContents(t, second, contents{"linked": noise(1, 100), "rewritten": noise(3, 100)})
}

func TestPrune(t *testing.T) {
	fs := crashfs.New()
	s := openStore(t, fs, "/s")
	var images []*Snapshot
	for i := range 5 {
		images = append(images, mustCommit(t, s, uint64(10+i), someContents(uint64(i))))
	}
	release := s.Acquire(images[1])
	second := s.Acquire(images[1])
	if err := s.Prune(); err != nil {
		t.Fatal(err)
	}
	if l := names(t, s); len(l) != 2 {
		t.Fatalf("left: %q", l)
	}
	sameContents(t, images[1], someContents(1))
	release()
	release() // counts once
	if err := s.Prune(); err != nil || len(names(t, s)) != 2 {
		t.Fatalf("%v, left: %q", err, names(t, s))
	}
	second()
	if err := s.Prune(); err != nil {
		t.Fatal(err)
	}
	if l := names(t, s); len(l) != 1 || s.Newest() != images[4] {
		t.Fatalf("left: %q", l)
	}
	sameContents(t, openStore(t, fs, "/s").Newest(), someContents(4))
	newest, release := s.AcquireNewest()
	release()
	if newest != images[4] || newest.refs != 0 {
		t.Errorf("%d references are left", newest.refs)
	}
}

func TestDamageOnDiskIsNamed(t *testing.T) {
	for _, tc := range []struct {
		name   string
		damage func(t *testing.T, fs fsys.FS, i *Snapshot)
	}{
		{"manifest", func(t *testing.T, fs fsys.FS, i *Snapshot) { flip(t, fs, filepath.Join(i.dir, manifestName), 200) }},
		{"missing", func(t *testing.T, fs fsys.FS, i *Snapshot) {
			if err := fs.Remove(filepath.Join(i.Dir(), "000001.sst")); err != nil {
				t.Fatal(err)
			}
		}},
		{"moved", func(t *testing.T, fs fsys.FS, i *Snapshot) {
			if err := fs.Rename(i.dir, filepath.Join(filepath.Dir(i.dir), dirName(99, 9))); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			fs := crashfs.New()
			tc.damage(t, fs, mustCommit(t, openStore(t, fs, "/s"), 10, someContents(1)))
			_, err := Open("/s", fs)
			if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "image-") {
				t.Fatalf("got %v", err)
			}
		})
	}
	t.Run("content", func(t *testing.T) {
		fs := crashfs.New()
		i := mustCommit(t, openStore(t, fs, "/s"), 10, someContents(1))
		flip(t, fs, filepath.Join(i.Dir(), "000001.sst"), 1234)
		if err := i.verifyFiles(FullSpeed); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "000001.sst") {
			t.Fatalf("got %v", err)
		}
	})
}
