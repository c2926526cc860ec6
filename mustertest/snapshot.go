package mustertest

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

// SaveSnapshot writes the state of the running cluster to a file, in the format of [muster.Node.Backup]. It creates
// missing directories. An existing file is replaced only by a complete snapshot.
//
// Save a file under testdata for each release of a program. The tests of later versions pass it to [LoadSnapshot]
// or [Cluster.RestoreSnapshot].
func (c *Cluster) SaveSnapshot(ctx context.Context, path string) {
	c.t.Helper()
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	leader := c.Leader(ctx)
	if err := writeFile(path, func(w io.Writer) error { _, err := leader.Backup(ctx, w); return err }); err != nil {
		c.t.Fatalf("save the snapshot %s: %v", path, err)
	}
}

// writeFile atomically creates or replaces a file with the callback's output. On error, the file is left unchanged.
func writeFile(path string, write func(io.Writer) error) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	f, err := os.Create(path + ".tmp")
	if err != nil {
		return err
	}
	if err = cmp.Or(write(f), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return os.Rename(f.Name(), path)
}

// RestoreSnapshot gives every founder the state in a file from [Cluster.SaveSnapshot] or [muster.Node.Backup]. Call it
// before their first start. [Cluster.TryStart] returns the error of a machine that refuses the snapshot.
//
// The cluster requires the same application version and features as the one that was saved. Set them in
// Options.Config.
func (c *Cluster) RestoreSnapshot(path string) {
	c.t.Helper()
	for _, name := range c.Founders() {
		if err := restoreSnapshot(c.Config(name), path); err != nil {
			c.t.Fatalf("restore %s from the snapshot %s: %v", name, path, err)
		}
	}
}

func restoreSnapshot(cfg muster.Config, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = muster.RestoreFrom(cfg.DataDir, muster.RestoreOptions{Name: cfg.Name, Cluster: cmp.Or(cfg.Cluster, "muster")}, f)
	return err
}

// LoadSnapshot opens the new machine m, and restores it from a file that [Cluster.SaveSnapshot] or [muster.Node.Backup]
// has written. It returns the error of the machine's Restore. If that is nil, the test can inspect the state. The
// machine is closed when the test ends.
//
// A missing or damaged file ends the test, so that it is not mistaken for a snapshot that the machine refuses.
func LoadSnapshot(t testing.TB, path string, m statemachine.Machine) error {
	t.Helper()
	files := t.TempDir()
	index, err := extractSnapshot(path, files)
	if err != nil {
		t.Fatalf("read the snapshot %s: %v", path, err)
	}
	openMachine(t, m)
	return m.Restore(files, index)
}

// openMachine opens m in an empty directory, and closes it when the test ends.
func openMachine(t testing.TB, m statemachine.Machine) {
	t.Helper()
	if _, err := m.Open(t.TempDir()); err != nil {
		t.Fatalf("open the machine: %v", err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Errorf("close the machine: %v", err)
		}
	})
}

// extractSnapshot writes the checkpoint in a snapshot file to dir, and returns its index.
func extractSnapshot(path, dir string) (index uint64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	err = snapshot.UseSaved(f, func(b *snapshot.Saved) error {
		index = b.Index
		return b.Extract(fsys.OS, dir)
	})
	return index, err
}
