//go:build unix

package audit

import (
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/storage/fsys"
)

func appendLines(t *testing.T, w *file, lines string) {
	t.Helper()
	if n, err := w.Write([]byte(lines)); n != len(lines) || err != nil {
		t.Fatalf("wrote %d bytes of %q: %v", n, lines, err)
	}
}

func wantContent(t *testing.T, name, want string) {
	t.Helper()
	if got, err := os.ReadFile(name); string(got) != want {
		t.Errorf("%s has %q (%v), want %q", filepath.Base(name), got, err, want)
	}
}

func tempFile(t *testing.T) *file {
	w := newFile(fsys.OS, filepath.Join(t.TempDir(), "audit.log"))
	t.Cleanup(func() { w.Close() })
	return w
}

func TestRotationNeedsNoSignal(t *testing.T) {
	for how, rotate := range map[string]func(name string){
		"rename":            func(name string) { os.Rename(name, name+".1") },
		"rename and create": func(name string) { os.Rename(name, name+".1"); os.WriteFile(name, nil, 0o600) },
		"truncate":          func(name string) { os.Truncate(name, 0) },
		"remove":            func(name string) { os.Remove(name) },
	} {
		t.Run(how, func(t *testing.T) {
			w := tempFile(t)
			appendLines(t, w, "old\n")
			rotate(w.name)
			appendLines(t, w, "new\n")
			wantContent(t, w.name, "new\n")
			if info, err := os.Stat(w.name); err != nil || info.Mode() != 0o600 {
				t.Errorf("%v, %v", info, err)
			}
		})
	}
}

func TestPartialLineOfAnEarlierRunIsEnded(t *testing.T) {
	w := tempFile(t)
	os.WriteFile(w.name, []byte("one\ntw"), 0o600)
	appendLines(t, w, "three\n")
	appendLines(t, w, "four\n")
	wantContent(t, w.name, "one\ntw\nthree\nfour\n")
}

// A limit on the size of files cuts a write short, as a full disk does.
func TestPartialWriteIsRemoved(t *testing.T) {
	w := tempFile(t)
	const hole = 1 << 30 // the limit applies to all files of this process
	os.WriteFile(w.name, nil, 0o600)
	os.Truncate(w.name, hole)
	appendLines(t, w, "one\n")
	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &old); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: hole + 11, Max: old.Max}); err != nil {
		t.Fatal(err)
	}
	n, err := w.Write([]byte("two\nthree\n"))
	syscall.Setrlimit(syscall.RLIMIT_FSIZE, &old)
	if n != 4 || err == nil {
		t.Errorf("wrote %d bytes: %v", n, err)
	}
	appendLines(t, w, "four\n")
	f, err := os.Open(w.name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if got, err := io.ReadAll(io.NewSectionReader(f, hole, 100)); string(got) != "\none\ntwo\nfour\n" {
		t.Errorf("the file ends with %q (%v)", got, err)
	}
}

func TestReaderOfANamedPipeMayStartLater(t *testing.T) {
	w := tempFile(t)
	if err := syscall.Mkfifo(w.name, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Check(fsys.OS, w.name); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write([]byte("lost\n")); err == nil {
		t.Error("a write without a reader has succeeded")
	}
	reader, err := os.OpenFile(w.name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	appendLines(t, w, "read\n")
	w.Close()
	if got, err := io.ReadAll(reader); string(got) != "read\n" {
		t.Errorf("read %q: %v", got, err)
	}
}
