package muster_test

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

func TestNoNodeStartsAfterAFailedRestore(t *testing.T) {
	node, remove := startAlone(muster.Config{Cluster: "orders"})
	defer remove()
	var b bytes.Buffer
	info, err := node.Backup(t.Context(), &b)
	if err != nil {
		t.Fatal(err)
	}
	backup, dir := b.Bytes(), filepath.Join(t.TempDir(), "data")
	restore := func(dir string, input []byte) (muster.Restoration, error) {
		return muster.RestoreFrom(dir, muster.RestoreOptions{Name: "a"}, bytes.NewReader(input))
	}
	for _, input := range [][]byte{nil, []byte("some other file"), backup[:len(backup)-1], append(bytes.Clone(backup), 0)} {
		if _, err := restore(dir, input); !errors.Is(err, muster.ErrBadBackup) {
			t.Errorf("restore from %d bytes: %v", len(input), err)
		}
		cfg := muster.Config{Name: "a", DataDir: dir, Single: true, PeerListen: "127.0.0.1:0"}
		if _, err := muster.Start(t.Context(), cfg, statemachine.InMemory(&register{})); !errors.Is(err, muster.ErrData) {
			t.Fatalf("start after a restore from %d bytes: %v", len(input), err)
		}
	}
	if r, err := restore(dir, backup); err != nil || r.Index != info.Index || r.Cluster != "orders" {
		t.Errorf("restored %+v from %+v: %v", r, info, err)
	}
	if _, err := restore(dir, backup); !errors.Is(err, muster.ErrData) {
		t.Errorf("restore to a directory with data: %v", err)
	}
	if _, err := restore("", backup); !errors.Is(err, muster.ErrConfig) {
		t.Errorf("restore without a directory: %v", err)
	}
}

func TestUnusablePackedInputIsABadBackup(t *testing.T) {
	node, remove := startAlone(muster.Config{Cluster: "orders"})
	defer remove()
	var backup, two, encrypted bytes.Buffer
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(node.Backup(t.Context(), &backup))

	archive := tar.NewWriter(&two)
	for _, name := range []string{"a", "b"} {
		check(nil, archive.WriteHeader(&tar.Header{Name: name, Size: int64(backup.Len())}))
		check(archive.Write(backup.Bytes()))
	}
	check(nil, archive.Close())

	zipped := zip.NewWriter(&encrypted)
	entry, err := zipped.CreateHeader(&zip.FileHeader{Name: "a", Flags: 1})
	check(nil, err)
	check(entry.Write(backup.Bytes()))
	check(nil, zipped.Close())

	nested := backup.Bytes()
	for range 7 {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		check(w.Write(nested))
		check(nil, w.Close())
		nested = b.Bytes()
	}

	for says, input := range map[string][]byte{
		"holds 2 snapshots":             two.Bytes(),
		"is encrypted":                  encrypted.Bytes(),
		"are nested":                    nested,
		"xz: decompress the file first": []byte("\xfd7zXZ\x00data"),
	} {
		_, err := muster.RestoreFrom(t.TempDir(), muster.RestoreOptions{Name: "a"}, bytes.NewReader(input))
		if !errors.Is(err, muster.ErrBadBackup) || !strings.Contains(err.Error(), says) {
			t.Errorf("got %v, want ErrBadBackup that says %q", err, says)
		}
	}
}

// An ignored reader or callback would restore another state than the caller meant.
func TestRestoreFromNeedsExactlyOneSource(t *testing.T) {
	write := func(string) (muster.ImportedState, error) { return muster.ImportedState{Index: 2}, nil }
	dir := filepath.Join(t.TempDir(), "data")
	_, neither := muster.RestoreFrom(dir, muster.RestoreOptions{}, nil)
	_, both := muster.RestoreFrom(dir, muster.RestoreOptions{Import: write}, bytes.NewReader(nil))
	if !errors.Is(neither, muster.ErrConfig) || !errors.Is(both, muster.ErrConfig) {
		t.Errorf("without a source: %v; with both: %v; want ErrConfig", neither, both)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a refused restore has left %s: %v", dir, err)
	}
}
