package fsys

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/musterhq/muster/internal/wording"
)

// A member usually runs as a service user, and its operator runs commands as root. The functions in this file keep
// the files of a data directory accessible to the service user. They do nothing on a file system other than [OS].

// LockFile is the name of the lock file in a data directory. It is created once and never replaced, so it belongs to
// the user who runs the member, whoever has written the other files since.
const LockFile = "LOCK"

// ErrNoAccess is returned if a file of a data directory belongs to another user, and this process can't use it.
var ErrNoAccess = fmt.Errorf("%w", fs.ErrPermission)

// Owner is the user and the group of a file. The zero value is root.
type Owner struct{ uid, gid int }

// inode is what Unix reports about a file. On Windows, and on a file system other than [OS], known is false.
type inode struct {
	known bool
	id    [2]uint64 // the numbers of the device and the inode
	links uint64
	Owner
}

// Inode returns the inode number of a file, or 0 if it is unknown. On Windows it returns the file's creation time, which
// also changes when the file is copied.
func Inode(info fs.FileInfo) uint64 { return inodeOf(info).id[1] }

// IsHardLinked reports whether a file is known to have several names.
func IsHardLinked(info fs.FileInfo) bool { return inodeOf(info).links > 1 }

// IsForeign reports whether a file is known to belong to another user than that of this process.
func IsForeign(info fs.FileInfo) bool {
	return inodeOf(info).known && inodeOf(info).uid != os.Geteuid()
}

// CopyAccess gives f the user, the group and the permissions of another file. It changes only what differs, because
// some file systems show the same values for all files, and refuse any change.
func CopyAccess(f *os.File, other fs.FileInfo) error {
	own, err := f.Stat()
	if err != nil {
		return err
	}
	perm := other.Mode().Perm()
	if to := inodeOf(other).Owner; to != inodeOf(own).Owner {
		// Chown may fail for users other than root. That is harmless if the file is world-readable.
		if err := f.Chown(to.uid, to.gid); err != nil && perm&0o004 == 0 {
			return err
		}
	}
	if own.Mode().Perm() == perm {
		return nil
	}
	return f.Chmod(perm)
}

// OwnerOf returns the user who runs the member in the data directory dir. For a directory that no member has used, it
// returns the owner of dir. If dir is missing, or is empty and root's, it returns the owner of the nearest parent.
func OwnerOf(fsys FS, dir string) Owner {
	if fsys != OS {
		return Owner{}
	}
	info, err := os.Lstat(filepath.Join(dir, LockFile))
	if err != nil {
		parent, _ := usedParent(dir)
		info, err = os.Stat(parent)
	}
	if err != nil {
		return Owner{}
	}
	return inodeOf(info).Owner
}

// existingParent returns the longest prefix of path that this process can see, and the next element of path, or "".
func existingParent(path string) (parent, next string) {
	parent, _ = filepath.Abs(path)
	for _, err := os.Stat(parent); err != nil && parent != filepath.Dir(parent); _, err = os.Stat(parent) {
		parent, next = filepath.Dir(parent), filepath.Base(parent)
	}
	return parent, next
}

// usedParent is like existingParent, but counts path as missing if it is an empty directory of root.
func usedParent(path string) (parent, next string) {
	parent, next = existingParent(path)
	names, _ := OS.List(parent)
	if info, err := os.Stat(parent); err == nil && next == "" && len(names) == 0 && inodeOf(info).uid == 0 {
		return filepath.Dir(parent), filepath.Base(parent)
	}
	return parent, next
}

// Keep is called before root changes dir. The returned function makes o the owner of these files, if root owns them:
//
//   - dir and its parents, if they were missing when Keep was called, or if dir was empty
//   - the entries that were added to dir after that call, with their content
//   - the entries of dir that have the given names, with their content
//
// Other files keep their owner, because the operator may have put them there. So does a file with a hard link elsewhere.
//
// The function ignores errors, because the change has been made by then. [CheckAccess] reports any file that is left.
func (o Owner) Keep(dir string, names ...string) (giveBack func()) {
	if o.uid == 0 || os.Geteuid() != 0 {
		return func() {}
	}
	dir, missing := usedParent(dir)
	before, _ := OS.List(dir)
	return func() {
		root, err := os.OpenRoot(dir) // so that no symbolic link of the service user leads out of dir
		if err != nil {
			return
		}
		defer root.Close()
		now, _ := OS.List(dir)
		found := map[[2]uint64]uint64{} // for each inode, the number of hard links seen so far
		for _, name := range now {
			if name != missing && (missing != "" || slices.Contains(before, name) && !slices.Contains(names, name)) {
				continue
			}
			_ = fs.WalkDir(root.FS(), name, func(path string, _ fs.DirEntry, _ error) error {
				if info, err := root.Lstat(path); err == nil && inodeOf(info).uid == 0 {
					file := inodeOf(info)
					if found[file.id]++; info.IsDir() || found[file.id] == file.links {
						_ = root.Lchown(path, o.uid, o.gid)
					}
				}
				return nil
			})
		}
	}
}

// Become makes this process run as the user o, with that user's groups, if it runs as root. It returns the name of the
// user, or "" if nothing has changed.
func (o Owner) Become() (name string, err error) {
	if o.uid == 0 || os.Geteuid() != 0 {
		return "", nil
	}
	groups := []int{o.gid}
	if u, err := user.LookupId(strconv.Itoa(o.uid)); err == nil {
		o.gid, _ = strconv.Atoi(u.Gid)
		groups = []int{o.gid}
		ids, _ := u.GroupIds()
		for _, id := range ids {
			if gid, err := strconv.Atoi(id); err == nil {
				groups = append(groups, gid)
			}
		}
	}
	return o.user(), setUser(o.uid, o.gid, groups)
}

// CheckWrite returns the error with which the operating system would refuse to open a file for writing, or to create
// it. It changes nothing.
func CheckWrite(path string) error {
	err := mayWrite(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = mayWrite(filepath.Dir(path))
	} else if info, statErr := os.Stat(path); statErr == nil && info.IsDir() {
		err = syscall.EISDIR
	}
	if err != nil {
		return &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return nil
}

// CheckMkdirAll returns the error with which [os.MkdirAll] would fail for a missing directory. It changes nothing.
func CheckMkdirAll(path string) error {
	for filepath.Dir(path) != path && errors.Is(mayWrite(filepath.Dir(path)), fs.ErrNotExist) {
		path = filepath.Dir(path)
	}
	if err := mayWrite(filepath.Dir(path)); err != nil {
		return &fs.PathError{Op: "mkdir", Path: path, Err: err}
	}
	return nil
}

// CheckAccess returns [ErrNoAccess] if another user's files keep this process from running a member in the data
// directory dir. It checks that the files below the given names can be read, and that the directories can be changed.
func CheckAccess(fsys FS, dir string, names ...string) error {
	if fsys != OS {
		return nil
	}
	return checkAccess(dir, names, false)
}

// ExplainAccess returns [ErrNoAccess] in place of err, if err is a permission error for the data directory dir, and
// another user's file is the cause. Otherwise it returns err.
func ExplainAccess(dir string, err error) error {
	abs, _ := filepath.Abs(dir)
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok || !errors.Is(failed, fs.ErrPermission) {
		return err
	}
	path, _ := filepath.Abs(failed.Path)
	resolved, _ := filepath.EvalSymlinks(abs)
	if !strings.HasPrefix(path, abs) && !strings.HasPrefix(abs, path) && !strings.HasPrefix(path, cmp.Or(resolved, abs)) {
		return err // such as an error for a certificate
	}
	names, _ := OS.List(dir)
	return cmp.Or(checkAccess(dir, slices.DeleteFunc(names, func(s string) bool { return s == "lost+found" }), true), err)
}

// checkAccess implements [CheckAccess]. If write is set, the files must be writable too.
func checkAccess(dir string, names []string, write bool) error {
	dir, _ = filepath.Abs(dir)
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved // chown -R doesn't follow a symbolic link
	}
	// In command, USER and GROUP stand for this process's names. They are looked up only for an error.
	check := func(path, command, args string) error {
		info, err := os.Stat(path)
		if err != nil || !IsForeign(info) || mayUse(path, write || info.IsDir(), info.IsDir()) {
			return nil //nolint:nilerr // whoever needs a missing file reports it
		}
		self := Owner{os.Geteuid(), os.Getegid()}
		command = strings.NewReplacer("USER", self.user(), "GROUP", self.group()).Replace(command)
		return fmt.Errorf("%w: %s belongs to user %s, but this process runs as user %s; if user %[4]s is to run the member, "+
			"run as root: %s %s", ErrNoAccess, path, inodeOf(info).user(), self.user(), command, args)
	}
	const install, chown = "install -d -m 700 -o USER -g GROUP", "chown -R USER:GROUP"
	if parent, next := existingParent(dir); next != "" {
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrPermission) {
			return check(parent, "chmod o+x", wording.ShellQuote(parent))
		}
		return check(parent, install, wording.ShellQuote(dir))
	}
	if hasOnlyOtherFiles(dir) { // such as /var/lib, for which chown -R would do harm
		return check(dir, install, wording.ShellQuote(filepath.Join(dir, "muster"))+" # and use that as the data directory")
	}
	err := check(dir, chown, wording.ShellQuote(dir))
	for _, name := range names {
		path, top := filepath.Join(dir, name), dir
		if target, err := filepath.EvalSymlinks(path); err == nil && target != path && !write {
			path, top = target, target // such as a log on another disk
		}
		if err == nil {
			err = filepath.WalkDir(path, func(path string, _ fs.DirEntry, _ error) error { return check(path, chown, wording.ShellQuote(top)) })
		}
	}
	return err
}

// hasOnlyOtherFiles reports whether dir has files, but is not a data directory of muster or etcd.
func hasOnlyOtherFiles(dir string) bool {
	names, _ := OS.List(dir)
	return slices.ContainsFunc(names, func(s string) bool { return s != "lost+found" }) &&
		!slices.ContainsFunc(names, func(s string) bool { return s == LockFile || s == "identity" || s == "member" })
}

// user returns the name of the user, or the number if the user has no name.
func (o Owner) user() string {
	if u, err := user.LookupId(strconv.Itoa(o.uid)); err == nil {
		return u.Username
	}
	return strconv.Itoa(o.uid)
}

// group is like user, for the group.
func (o Owner) group() string {
	if g, err := user.LookupGroupId(strconv.Itoa(o.gid)); err == nil {
		return g.Name
	}
	return strconv.Itoa(o.gid)
}
