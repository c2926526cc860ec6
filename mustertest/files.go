package mustertest

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// contents reads all files in dir and its subdirectories. The keys are relative
// paths.
func contents(dir string) (map[string][]byte, error) {
	out := map[string][]byte{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		out[rel], err = os.ReadFile(path)
		return err
	})
	return out, err
}

// writeContents writes the files, which are keyed by relative path, into dir.
func writeContents(dir string, files map[string][]byte) error {
	for name, b := range files {
		if !filepath.IsLocal(name) {
			return fmt.Errorf("invalid file name %q", name)
		}
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(name, b, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// unchanged returns an error if the files in dir differ from the given earlier contents.
func unchanged(dir string, before map[string][]byte) error {
	after, err := contents(dir)
	if err != nil {
		return err
	}
	if old, now := slices.Sorted(maps.Keys(before)), slices.Sorted(maps.Keys(after)); !slices.Equal(old, now) {
		return fmt.Errorf("files of the checkpoint were added or removed: %v, then %v", old, now)
	}
	for name := range before {
		if !bytes.Equal(before[name], after[name]) {
			return fmt.Errorf("file %s of the checkpoint has changed", name)
		}
	}
	return nil
}

// copyConsistent copies a consistent state of a directory. If files change while it
// reads them, it starts again.
func copyConsistent(from, to string) error {
	for range 100 {
		before, err := contents(from)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if after, err := contents(from); err != nil || !maps.EqualFunc(before, after, bytes.Equal) {
			continue
		}
		return writeContents(to, before)
	}
	return fmt.Errorf("the files in %s keep changing", from)
}
