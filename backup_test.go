package muster_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster"
)

func TestFailedRestoreLeavesNoData(t *testing.T) {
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
		if left, _ := os.ReadDir(dir); len(left) > 1 || len(left) == 1 && left[0].Name() != "LOCK" {
			t.Errorf("restore from %d bytes has left %v", len(input), left)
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
