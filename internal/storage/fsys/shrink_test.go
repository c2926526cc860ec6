//go:build unix

package fsys

import (
	"os"
	"path/filepath"
	"testing"
)

// A copy made with "cp -l" shares the file, and must keep its content.
func TestShrinkRemovedTruncatesOnlyAFileWithoutLinks(t *testing.T) {
	const size = 3*shrinkBytes + 1
	name := filepath.Join(t.TempDir(), "file")
	f, err := OS.Create(name)
	must(t, err)
	defer f.Close()
	_, err = f.Write(make([]byte, size))
	must(t, err)
	must(t, os.Link(name, name+".copy"))
	for _, step := range []struct {
		remove string
		want   int64
	}{{name, size}, {name + ".copy", 1}} {
		must(t, os.Remove(step.remove))
		ShrinkRemoved(f, func() bool { return false })
		info, err := f.Stat()
		must(t, err)
		if info.Size() != step.want {
			t.Errorf("after the removal of %s, the file has %d bytes, want %d", step.remove, info.Size(), step.want)
		}
	}
}
