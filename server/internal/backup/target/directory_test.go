package target

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// hookedFS calls a function before the operations of a real file system. An error fails the operation.
type hookedFS struct {
	fsys.FS
	before func(operation, path string) error
	usage  func() fsys.Usage
	ghost  string // a name that each listing has, although there is no such file
}

type hookedFile struct {
	fsys.File
	before func(operation string) error
}

func (h hookedFS) file(open func(string) (fsys.File, error), path string) (fsys.File, error) {
	if err := h.before("open", path); err != nil {
		return nil, err
	}
	f, err := open(path)
	return hookedFile{f, func(operation string) error { return h.before(operation, path) }}, err
}

func (h hookedFS) Create(path string) (fsys.File, error)  { return h.file(h.FS.Create, path) }
func (h hookedFS) Open(path string) (fsys.File, error)    { return h.file(h.FS.Open, path) }
func (h hookedFS) OpenDir(path string) (fsys.File, error) { return h.file(h.FS.OpenDir, path) }
func (h hookedFS) Usage(string) (fsys.Usage, error)       { return h.usage(), nil }
func (h hookedFS) Remove(path string) error {
	return cmp.Or(h.before("remove", path), h.FS.Remove(path))
}

func (h hookedFS) Rename(from, to string) error {
	if err := h.before("rename", to); err != nil {
		return err
	}
	return h.FS.Rename(from, to)
}

func (h hookedFS) List(path string) ([]string, error) {
	if err := h.before("list", path); err != nil {
		return nil, err
	}
	names, err := h.FS.List(path)
	return append(names, strings.Fields(h.ghost)...), err
}

func (f hookedFile) Sync() error     { return f.before("sync") }
func (f hookedFile) SyncData() error { return f.before("syncdata") }

func (f hookedFile) Write(p []byte) (int, error) {
	if err := f.before("write"); err != nil {
		return 0, err
	}
	return f.File.Write(p)
}

func (f hookedFile) ReadAt(p []byte, offset int64) (int, error) {
	if err := f.before("read"); err != nil {
		return 0, err
	}
	return f.File.ReadAt(p, offset)
}

func openHooked(t *testing.T, h hookedFS) *directory {
	d := open(t, Config{Location: t.TempDir()}).(*directory)
	h.FS = fsys.OS
	d.FS = h
	return d
}

// A missing directory may be a disk that is not mounted.
func TestOnlyOpenWithCreateMakesTheDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mount", "backups")
	_, err := Open(t.Context(), Config{Location: dir}, Options{})
	wantError(t, err, dir, "does not exist")

	target := open(t, Config{Location: dir + "/"})
	check(t, put(t, target, "a/b/f", nil))
	for name, want := range map[string]fs.FileMode{"": 0o700, "a": 0o700, "a/b": 0o700, "a/b/f": 0o600} {
		info, err := os.Stat(filepath.Join(dir, name))
		check(t, err)
		if info.Mode().Perm() != want && runtime.GOOS != "windows" {
			t.Errorf("%q has the mode %v, want %v", name, info.Mode(), want)
		}
	}
	_, err = Open(t.Context(), Config{Location: filepath.Join(dir, "a/b/f")}, Options{Create: true})
	wantError(t, err, "not a directory")

	check(t, os.RemoveAll(dir))
	_, readErr := read(t, target, "a/b/f", 0)
	_, listErr := target.List(t.Context(), "a")
	for _, err := range []error{
		put(t, target, "f", nil), put(t, target, "a/b/f", nil), readErr, listErr,
		target.Delete(t.Context(), "f"), target.Clean(t.Context(), "", 0),
	} {
		wantError(t, err, "does not exist")
	}
}

// A directory without the folder may be a mount point whose disk is not mounted.
func TestOnlyOpenWithCreateMakesTheFolder(t *testing.T) {
	c := Config{Location: filepath.Join(t.TempDir(), "mount")}
	check(t, os.Mkdir(c.Location, 0o700))
	_, openErr := Open(t.Context(), c, Options{Folder: "a"})
	target, err := Open(t.Context(), c, Options{Folder: "a", Create: true})
	check(t, err)
	check(t, put(t, target, "a/b/f", nil))
	check(t, os.RemoveAll(filepath.Join(c.Location, "a")))
	wantError(t, put(t, target, "a/f", nil), "the folder a is missing")
	check(t, os.Rename(c.Location, c.Location+".away"))
	check(t, os.Mkdir(c.Location, 0o700))
	_, readErr := read(t, target, "a/b/f", 0)
	for _, err := range []error{
		openErr, put(t, target, "a/f", nil), put(t, target, "a/b/f", nil), readErr, listError(t, target),
		target.Delete(t.Context(), "a/f"), target.Clean(t.Context(), "a", 0),
	} {
		wantError(t, err, "the folder a is missing")
	}
}

func TestTargetInsideOfTheDataDirectoryIsRefused(t *testing.T) {
	data, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	inside := []string{data, filepath.Join(data, "a", "b")}
	if os.Symlink(data, link) == nil {
		inside = append(inside, filepath.Join(link, "a"))
	}
	for _, dir := range inside {
		_, err := Open(t.Context(), Config{Location: dir}, Options{Create: true, DataDir: data})
		wantError(t, err, "inside of the data directory")
	}
	if names, _ := os.ReadDir(data); len(names) > 0 {
		t.Errorf("%v was created", names)
	}
	_, err := Open(t.Context(), Config{Location: data + "-backups"}, Options{Create: true, DataDir: data})
	check(t, err)
}

func TestPutSyncsInStepsAndBeforeTheRename(t *testing.T) {
	var steps []string
	var d *directory
	d = openHooked(t, hookedFS{before: func(operation, path string) error {
		if name, _ := filepath.Rel(d.root, path); isTemporary(filepath.Base(name)) {
			path = "temporary"
		} else {
			path = filepath.ToSlash(name)
		}
		if operation != "open" && operation != "write" {
			steps = append(steps, operation+" "+path)
		}
		return nil
	}})
	check(t, put(t, d, "a/f", make([]byte, 2*fsys.SyncBytes+1)))
	want := []string{"sync .", "syncdata temporary", "syncdata temporary", "sync temporary", "rename a/f", "sync a"}
	if !slices.Equal(steps, want) {
		t.Errorf("got %q, want %q", steps, want)
	}
}

func TestDiskErrorLeavesNoFile(t *testing.T) {
	for _, failing := range []string{"open", "write", "syncdata", "sync", "rename"} {
		d := openHooked(t, hookedFS{before: func(operation, _ string) error {
			if operation == failing {
				return syscall.EIO
			}
			return nil
		}})
		err := put(t, d, "f", make([]byte, fsys.SyncBytes+1))
		if names, _ := os.ReadDir(d.root); !errors.Is(err, syscall.EIO) || len(names) > 0 {
			t.Errorf("%s fails: got %v, and the files %v", failing, err, names)
		}
	}
}

func TestPutLeavesAReserveOnTheMembersDisk(t *testing.T) {
	const total, reserve = 1000 << 20, 100 << 20
	free := uint64(reserve + 2*fsys.SyncBytes)
	d := openHooked(t, hookedFS{
		usage: func() fsys.Usage { return fsys.Usage{Free: free, Total: total} },
		before: func(operation, _ string) error {
			if operation == "syncdata" {
				free -= fsys.SyncBytes
			}
			return nil
		},
	})
	d.DataDir = t.TempDir()
	check(t, put(t, d, "small", []byte("x")))
	err := put(t, d, "large", make([]byte, 4*fsys.SyncBytes))
	if wantError(t, err, "leave 100 MiB"); !errors.Is(err, syscall.ENOSPC) || free < reserve {
		t.Errorf("got %v with %d MiB free", err, free>>20)
	}
	wantNames(t, d, "", "small")
	free, d.Unreserved = 3*reserve, func() int64 { return reserve }
	wantError(t, put(t, d, "other", []byte("x")), "leave 300 MiB")
}

// byPath is a file system on which the data directory and the target report their own usage.
type byPath struct {
	fsys.FS
	data, target fsys.Usage
}

func (f byPath) Usage(name string) (fsys.Usage, error) {
	if name == "/data" {
		return f.data, nil
	}
	return f.target, nil
}

func TestReserveGoesByTheFreeSpace(t *testing.T) {
	usage := func(free, total uint64) fsys.Usage { return fsys.Usage{Free: free << 20, Total: total << 20} }
	for name, tt := range map[string]struct {
		data, target fsys.Usage
		refused      bool
	}{
		"a subvolume of btrfs with room": {usage(500, 1000), usage(500, 1000), false},
		"a full subvolume of btrfs":      {usage(102, 1000), usage(102, 1000), true},
		"a dataset of a full ZFS pool":   {usage(90, 1000), usage(90, 200), true},
		"the disk of another member":     {usage(500, 1000), usage(90, 1000), true},
		"only the member's disk is full": {usage(10, 1000), usage(500, 1000), false},
		"a small disk for the backups":   {usage(500, 1000), usage(2, 8), false},
		"a target of unknown size":       {usage(10, 1000), usage(0, 0), false},
	} {
		d := open(t, Config{Location: t.TempDir()}).(*directory)
		d.FS, d.DataDir = byPath{fsys.OS, tt.data, tt.target}, "/data"
		if err := put(t, d, "f", []byte("x")); errors.Is(err, syscall.ENOSPC) != tt.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestCleanRemovesOnlyOldTemporaryFiles(t *testing.T) {
	d := open(t, Config{Location: t.TempDir()}).(*directory)
	old, young, elsewhere := "a/b/"+temporaryName(), "a/"+temporaryName(), "ab/"+temporaryName()
	all := []string{old, young, elsewhere, "a/.muster-notes.tmp", "a/f", "a/f.tmp"}
	for _, name := range all {
		check(t, os.MkdirAll(filepath.Dir(d.path(name)), 0o700))
		check(t, os.WriteFile(d.path(name), nil, 0o600))
		if name != young {
			check(t, os.Chtimes(d.path(name), time.Time{}, time.Now().Add(-2*time.Hour)))
		}
	}
	wantNames(t, d, "", all[3:]...)
	check(t, d.Clean(t.Context(), "a", time.Hour))
	for _, name := range all {
		if _, err := os.Stat(d.path(name)); (err != nil) != (name == old) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestListSkipsVanishedFilesButNotUnreadableFolders(t *testing.T) {
	d := openHooked(t, hookedFS{ghost: "vanished", before: func(operation, path string) error {
		if operation == "list" && filepath.Base(path) == "private" {
			return fs.ErrPermission
		}
		return nil
	}})
	check(t, put(t, d, "a/f", nil))
	wantNames(t, d, "", "a/f")
	check(t, put(t, d, "private/f", nil))
	wantError(t, listError(t, d), "permission")
	wantNames(t, d, "a", "a/f")
	wantEntries(t, d, "", "", 0, "a/", "private/")
}

func TestHangingDiskBlocksFewGoroutinesAndNoCaller(t *testing.T) {
	calls := map[string]func(context.Context, Target) error{
		"write":  func(ctx context.Context, d Target) error { return d.Put(ctx, "g", bytes.NewReader(random(1<<20)), 0) },
		"sync":   func(ctx context.Context, d Target) error { return d.Put(ctx, "g", strings.NewReader("x"), 0) },
		"remove": func(ctx context.Context, d Target) error { return d.Delete(ctx, "g") },
		"list":   func(ctx context.Context, d Target) error { _, err := d.List(ctx, ""); return err },
		"open":   func(ctx context.Context, d Target) error { _, err := d.Open(ctx, "f", 0); return err },
		"read": func(ctx context.Context, d Target) error {
			r, err := d.Open(ctx, "f", 0)
			if err == nil {
				defer r.Close()
				_, err = io.ReadAll(r)
			}
			return err
		},
	}
	for hanging, call := range calls {
		synctest.Test(t, func(t *testing.T) {
			var blocked atomic.Int32
			release := make(chan struct{})
			d := openHooked(t, hookedFS{before: func(operation, _ string) error {
				if operation == hanging {
					blocked.Add(1)
					<-release
				}
				return nil
			}})
			check(t, os.WriteFile(d.path("f"), []byte("x"), 0o600))
			wantError(t, call(t.Context(), d), d.root, "no response for 1m")
			for range 3 * maxAbandoned {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				start := time.Now()
				if err := call(ctx, d); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) > time.Second+cancelGrace {
					t.Errorf("%s hangs: got %v after %v", hanging, err, time.Since(start))
				}
				cancel()
				synctest.Wait()
			}
			if n := blocked.Load(); n != maxAbandoned {
				t.Errorf("%s hangs: %d goroutines are blocked", hanging, n)
			}
			close(release)
			synctest.Wait() // the abandoned calls must not rename files while the directory is removed
			check(t, call(t.Context(), d))
		})
	}
}

func TestNoFileChangesAfterACancelledCall(t *testing.T) {
	put := func(ctx context.Context, d Target) error { return d.Put(ctx, "g", strings.NewReader("x"), 0) }
	remove := func(ctx context.Context, d Target) error { return d.Delete(ctx, "f") }
	for slow, call := range map[string]func(context.Context, Target) error{"write": put, "sync": put, "remove": remove} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			d := openHooked(t, hookedFS{before: func(operation, _ string) error {
				if operation == slow {
					cancel()
					time.Sleep(cancelGrace / 4)
				}
				return nil
			}})
			check(t, os.WriteFile(d.path("f"), []byte("x"), 0o600))
			if err := call(ctx, d); !errors.Is(err, context.Canceled) {
				t.Errorf("slow %s: got %v", slow, err)
			}
			before, err := filepath.Glob(d.path("*"))
			check(t, err)
			time.Sleep(time.Minute)
			after, err := filepath.Glob(d.path("*"))
			check(t, err)
			if !slices.Equal(before, after) {
				t.Errorf("slow %s: the files change from %q to %q", slow, before, after)
			}
		})
	}
}

func TestSlowCallerIsNoStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target := open(t, Config{Location: t.TempDir()})
		slow := readFunc(func() error { time.Sleep(time.Hour); return io.EOF })
		check(t, target.Put(t.Context(), "f", io.MultiReader(strings.NewReader("ab"), slow), 0))
		r, err := target.Open(t.Context(), "f", 0)
		check(t, err)
		defer r.Close()
		got, err := io.ReadAll(io.MultiReader(slow, io.LimitReader(r, 1), slow, r))
		if err != nil || string(got) != "ab" {
			t.Errorf("got %q, %v", got, err)
		}
	})
}
