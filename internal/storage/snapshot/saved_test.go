package snapshot

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

func backupOf(t testing.TB, c contents) []byte {
	t.Helper()
	var b bytes.Buffer
	n, err := mustCommit(t, openStore(t, crashfs.New(), "/s"), 5, c).Save(&b, Note{})
	if err != nil || n != int64(b.Len()) {
		t.Fatalf("wrote %d of %d bytes: %v", n, b.Len(), err)
	}
	return b.Bytes()
}

// backupWith returns a backup whose manifest has the given JSON and a correct checksum.
func backupWith(manifest, data []byte) []byte {
	b := []byte(savedMagic + string(savedVersion) + manifestMagic)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(manifest)))
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(manifest, castagnoli))
	return slices.Concat(b, manifest, data)
}

// extract extracts a backup to the directory /out.
func extract(fs fsys.FS, r io.Reader) (saved *Saved, err error) {
	err = UseSaved(r, func(b *Saved) error {
		saved = b
		return b.Extract(fs, "/out")
	})
	return saved, err
}

func TestBackupHoldsAllFiles(t *testing.T) {
	for _, want := range []contents{someContents(1), {}} {
		fs := crashfs.New()
		b, err := extract(fs, iotest.DataErrReader(iotest.HalfReader(bytes.NewReader(backupOf(t, want)))))
		if err != nil || b.Index != 5 || len(b.files) != len(want) {
			t.Fatalf("%+v, %v", b, err)
		}
		for name, content := range want {
			if got, err := fs.ReadFile("/out/" + name); err != nil || !bytes.Equal(got, content) {
				t.Errorf("%s has %d bytes, want %d (%v)", name, len(got), len(content), err)
			}
		}
	}
}

func TestBackupIsRefusedAfterAnyTruncationOrFlip(t *testing.T) {
	backup := backupOf(t, contents{"a": noise(1, 20), "b/c": noise(2, 20)})
	for at := range backup {
		flipped := slices.Clone(backup)
		flipped[at] ^= 1 << (at % 8)
		for how, input := range map[string][]byte{"truncated": backup[:at], "flipped": flipped} {
			if _, err := extract(crashfs.New(), bytes.NewReader(input)); !errors.Is(err, ErrBadBackup) {
				t.Fatalf("%s at byte %d: %v", how, at, err)
			}
		}
		broken := errors.New("broken")
		_, err := extract(crashfs.New(), io.MultiReader(bytes.NewReader(backup[:at+1]), iotest.ErrReader(broken)))
		if !errors.Is(err, broken) || errors.Is(err, ErrBadBackup) {
			t.Fatalf("the reader fails after byte %d: %v", at, err)
		}
	}
}

const manifestWithFile = `{"version":1,"meta":{"index":5,"conf_state":{}},"files":[{"path":"NAME"}]}`

func TestBadBackupIsExplained(t *testing.T) {
	backup := backupOf(t, contents{"a": noise(1, 20)})
	zipped := func(plain []byte) []byte {
		var b bytes.Buffer
		z := gzip.NewWriter(&b)
		_, _ = z.Write(plain)
		_ = z.Close()
		return b.Bytes()
	}
	wrongSum := zipped(backup)
	wrongSum[len(wrongSum)-5]++
	withFile := func(name string) []byte {
		return backupWith([]byte(strings.Replace(manifestWithFile, "NAME", name, 1)), nil)
	}
	for want, input := range map[string][]byte{
		"is empty":                   nil,
		"gzip":                       wrongSum,
		"compressed or an archive":   zipped(nil),
		"etcd's format":              zipped(append(make([]byte, 16), "\xed\xda\x0c\xed and the rest"...)),
		"not written by Node.Backup": make([]byte, 4096), // as the first bytes of a bbolt file
		"later release":              slices.Concat([]byte(savedMagic+"2"), backup[len(savedMagic)+1:]),
		`truncated in the file "a"`:  backup[:len(backup)-1],
		"continues after the end":    slices.Concat(backup, backup),
		`file name "../a"`:           withFile("../a"),
		`file name "/a"`:             withFile("/a"),
		`file name "a/../../b"`:      withFile("a/../../b"),
	} {
		if _, err := extract(crashfs.New(), bytes.NewReader(input)); !errors.Is(err, ErrBadBackup) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestDamagedSnapshotIsNoBackup(t *testing.T) {
	fs := crashfs.New()
	snap := mustCommit(t, openStore(t, fs, "/s"), 5, someContents(1))
	flip(t, fs, snap.Dir()+"/sub/deep/x.blob", 100)
	var b bytes.Buffer
	if _, err := snap.Save(&b, Note{}); !errors.Is(err, ErrDamaged) || snap.Damage() == nil {
		t.Errorf("write: %v", err)
	}
	if _, err := extract(crashfs.New(), &b); !errors.Is(err, ErrBadBackup) {
		t.Errorf("extract: %v", err)
	}
}

// FuzzBackup checks that any input is either refused or extracted completely, and that nothing is
// written outside the directory. Without a manifest, data is the whole input.
func FuzzBackup(f *testing.F) {
	backup := backupOf(f, contents{"a": noise(1, 20), "b/c": noise(2, 20), "empty": {}})
	f.Add([]byte(nil), backup)
	f.Add(backup[len(savedMagic)+1+manifestHead:len(backup)-40], backup[len(backup)-40:])
	f.Add([]byte(manifestWithFile), []byte(nil))
	f.Add([]byte(`{"version":1,"meta":{"index":5,"conf_state":{}},"files":[{"path":"../a","size":1125899906842624}]}`), []byte("a"))
	f.Fuzz(func(t *testing.T, manifest, data []byte) {
		if len(manifest) > 0 {
			data = backupWith(manifest, data)
		}
		fs := crashfs.New()
		b, err := extract(fs, bytes.NewReader(data))
		if names, _ := fs.List("/"); len(names) > 1 || len(names) == 1 && names[0] != "out" {
			t.Fatalf("it created %v", names)
		}
		if err != nil {
			if !errors.Is(err, ErrBadBackup) {
				t.Fatal(err)
			}
			return
		}
		for _, file := range b.files {
			got, err := fs.ReadFile("/out/" + file.Path)
			if err != nil || int64(len(got)) != file.Size || crc32.Checksum(got, castagnoli) != file.CRC32C {
				t.Fatalf("%+v has %d bytes: %v", file, len(got), err)
			}
		}
	})
}

func TestSavedKeepsItsNote(t *testing.T) {
	note := Note{Doubt: []string{"a"}, Safeguards: &cluster.Safeguards{Voters: 2, Keyring: "sealed"}}
	var b bytes.Buffer
	if _, err := mustCommit(t, openStore(t, crashfs.New(), "/s"), 5, nil).Save(&b, note); err != nil {
		t.Fatal(err)
	}
	if saved, err := ReadSaved(&b); err != nil || !reflect.DeepEqual(saved.Note, note) {
		t.Errorf("got %+v, %v", saved, err)
	}
}
