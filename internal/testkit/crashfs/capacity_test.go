package crashfs

import (
	"errors"
	"slices"
	"syscall"
	"testing"
)

func TestSpaceIsFreedWithTheLastNameAndTheLastHandle(t *testing.T) {
	disk := New()
	disk.SetCapacity(Capacity{Bytes: 3 * blockSize})
	free := func(want uint64) {
		t.Helper()
		if u, _ := disk.Usage("/"); u.Free != want {
			t.Fatalf("%d bytes are free, want %d", u.Free, want)
		}
	}
	f, _ := disk.Create("a")
	f.Write([]byte("x"))
	free(2 * blockSize)
	if n, err := f.Write(make([]byte, 4*blockSize)); n != 3*blockSize-1 || !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("wrote %d bytes: %v", n, err)
	}
	if _, err := f.WriteAt([]byte("y"), 5); err != nil {
		t.Fatalf("overwriting needs no space: %v", err)
	}
	if u, _ := disk.Kill().Usage("/"); u.Free != 0 || u.Total != 3*blockSize {
		t.Fatalf("the image has %+v", u)
	}
	disk.Link("a", "b")
	disk.Remove("a")
	free(0)
	disk.Remove("b")
	free(0)
	if got := disk.OpenButRemoved(); !slices.Equal(got, []string{"a"}) {
		t.Fatalf("open but removed: %q", got)
	}
	f.Close()
	free(3 * blockSize)
}

func TestFilesAndDirectoriesNeedAnInode(t *testing.T) {
	disk := New()
	disk.SetCapacity(Capacity{Inodes: 2, Exempt: func(name string) bool { return name == "exempt" }})
	disk.WriteFile("a", nil)
	if _, err := disk.Create("b"); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("create: %v", err)
	}
	if err := disk.MkdirAll("b", 0o700); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("mkdir: %v", err)
	}
	if err := disk.Link("a", "b"); err != nil {
		t.Errorf("link: %v", err)
	}
	if _, err := disk.Create("exempt"); err != nil {
		t.Errorf("an exempt file: %v", err)
	}
}
