package measure

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// sectorBytes is the unit of the kernel's I/O counters, regardless of the device's real sector size.
const sectorBytes = 512

// DeviceBytes syncs the file system of dir, and returns how many bytes all processes have written to its
// device. It returns 0 for a file system without a block device of its own, such as tmpfs or overlayfs.
func DeviceBytes(dir string) (int64, error) {
	f, err := os.Open(dir)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	var st unix.Stat_t
	if err := errors.Join(unix.Syncfs(int(f.Fd())), unix.Fstat(int(f.Fd()), &st)); err != nil {
		return 0, fmt.Errorf("sync the file system of %s: %w", dir, err)
	}
	text, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	var other, sectors int64
	if err == nil {
		_, err = fmt.Sscan(string(text), &other, &other, &other, &other, &other, &other, &sectors)
	}
	return sectors * sectorBytes, err
}

// DirtiedBytes returns write_bytes of proc_pid_io(5), which iotop shows: the size of the pages that a
// process has made dirty. It returns 0 if the kernel doesn't count them.
func DirtiedBytes(pid int) (bytes int64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err == nil {
		_, value, _ := strings.Cut(string(text), "\nwrite_bytes:")
		_, err = fmt.Sscan(value, &bytes)
	}
	return bytes, err
}

// DiskBytes returns the space that the files below dir take. A file with several hard links counts once.
func DiskBytes(dir string) (bytes int64, err error) {
	seen := map[uint64]bool{}
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // the server has just removed the file
			return nil
		}
		if err != nil {
			return err
		}
		if st := info.Sys().(*syscall.Stat_t); !seen[st.Ino] {
			seen[st.Ino] = true
			bytes += st.Blocks * sectorBytes
		}
		return nil
	})
	return bytes, err
}

// EmptyPageCache syncs the files below dir, and removes their pages from the page cache. Pages that a process has mapped
// stay.
func EmptyPageCache(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var f *os.File
			if f, err = os.Open(path); err == nil {
				err = errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // the server has just removed the file
			return nil
		}
		return err
	})
}

// FreeBytes returns the space that is available in the file system of dir.
func FreeBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	return int64(st.Bavail * uint64(st.Bsize)), err
}
