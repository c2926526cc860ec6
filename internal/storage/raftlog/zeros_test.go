package raftlog

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

func TestZerosAreWrittenAheadOfSmallRecordsOnly(t *testing.T) {
	fs := crashfs.New()
	l := open(t, Options{FS: fs})
	written := 0
	fs.SetHook(func(op crashfs.Op) error {
		written += op.Len
		return nil
	})
	var want model
	appendRecords := func(count, size int) {
		for range count {
			b := Batch{Entries: run(l.LastIndex()+1, 1, 1, size), Sync: true}
			must(t, l.Append([]Batch{b}))
			want = want.after(b)
		}
	}
	appendRecords(50, 100_000)
	if limit := 5_100_000 + aheadBytes; written > limit {
		t.Errorf("large records: %d bytes were written, want at most %d", written, limit)
	}
	appendRecords(20, 100)
	if ahead := l.w.seg.size.Load() - l.w.off; ahead < aheadBytes/2 {
		t.Errorf("small records: %d zeros follow the last one", ahead)
	}
	reopen(t, fs, l, want)
}

// Tools such as iotop show the bytes that a process has made dirty in the page cache.
func TestSmallAppendDirtiesFewPages(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	dirtied := func() (bytes int) {
		text, _ := os.ReadFile("/proc/thread-self/io")
		_, value, _ := strings.Cut(string(text), "\nwrite_bytes:")
		if _, err := fmt.Sscan(value, &bytes); err != nil {
			t.Skip("this system doesn't count the writes of a thread")
		}
		return bytes
	}
	l, err := Open(t.TempDir(), Options{FS: fsys.OS})
	must(t, err)
	defer l.Close()
	const appends = 100
	before := dirtied()
	for i := range uint64(appends) {
		must(t, l.Append([]Batch{{Entries: run(i+1, 1, 1, 8000), Sync: true}}))
	}
	if pages := (dirtied() - before) / appends / os.Getpagesize(); pages > 32 {
		t.Errorf("an append of 8000 bytes has made %d pages dirty", pages)
	}
}

// Preallocation delays the commit of an entry only if a majority preallocates while appending that entry.
func TestMembersWriteZerosWithDifferentEntries(t *testing.T) {
	members := map[uint64]int{} // that have written zeros, by index
	for _, name := range []string{"n1", "n2", "n3"} {
		l := open(t, Options{FS: crashfs.New(), Seed: name})
		for i := range uint64(2000) {
			size := l.w.seg.size.Load()
			must(t, l.Append([]Batch{{Entries: run(i+1, 1, 1, 4000)}}))
			if l.w.seg.size.Load() > size {
				members[i]++
			}
		}
	}
	shared := 0
	for _, n := range members {
		shared += n / 2
	}
	if shared*5 >= len(members) {
		t.Errorf("a majority has written zeros with %d of the %d entries that have any", shared, len(members))
	}
}
