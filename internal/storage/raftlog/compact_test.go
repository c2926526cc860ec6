package raftlog

import (
	"errors"
	"math"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// withTwoSegments returns a log that closes its files in the background. Its first segment has the entries 1 to 10.
func withTwoSegments(t *testing.T, dir string, opt Options, entryBytes int) *Log {
	t.Helper()
	opt.CloseInBackground = true
	l, err := Open(dir, opt)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	must(t, l.Append([]Batch{{Entries: run(1, 1, 10, entryBytes)}}))
	must(t, l.Rotate())
	return l
}

func TestASegmentThatMayBeTruncatedDoesNotReappearAfterACrash(t *testing.T) {
	fs := crashfs.New()
	l := withTwoSegments(t, "/log", Options{FS: fs}, 200)
	first := l.segments[0].path
	must(t, l.Compact(10))
	if _, err := fs.Crash(crashfs.None, 0).Stat(first); err == nil {
		t.Errorf("%s exists after a crash", first)
	}
}

func TestAFailedSyncAfterARemovalFailsTheLog(t *testing.T) {
	for name, remove := range map[string]func(*Log) error{
		"compaction": func(l *Log) error { return l.Compact(10) },
		"reset":      func(l *Log) error { return l.Append([]Batch{{Reset: &Mark{Index: 20, Term: 1}, Sync: true}}) },
	} {
		fs := crashfs.New()
		l := withTwoSegments(t, "/log", Options{FS: fs}, 200)
		fs.SetHook(func(op crashfs.Op) error {
			if op.Kind == crashfs.Sync {
				return syscall.EIO
			}
			return nil
		})
		if err := remove(l); !errors.Is(err, ErrFailed) {
			t.Errorf("%s: got %v, want ErrFailed", name, err)
		}
	}
}

// The log may be on another file system than the data directory.
func TestLogNeedsADirectoryThatCanBeSynced(t *testing.T) {
	fs := crashfs.New()
	must(t, fs.MkdirAll("/log", 0o700))
	fs.SetHook(func(op crashfs.Op) error {
		if op.Kind == crashfs.Sync && op.Name == "/log" {
			return syscall.EINVAL
		}
		return nil
	})
	if _, err := Open("/log", Options{FS: fs}); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("Open returned %v", err)
	}
}

func TestASegmentIsNotTruncatedDuringARead(t *testing.T) {
	l := withTwoSegments(t, t.TempDir(), Options{CacheBytes: 1}, 300<<10)
	r, out, err := l.planRead(1, 11, math.MaxUint64)
	must(t, err)
	defer r.release()
	_ = l.Compact(10) // Windows may refuse to remove an open file
	l.closing.Wait()
	must(t, r.readInto(out))
}
