package datadir

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Options configures [Open]. The zero value is usable.
type Options struct {
	FS   fsys.FS   // nil: fsys.OS
	Rand io.Reader // source of the random values in the identity; nil: crypto/rand.Reader
	Name string    // name of the member; "" accepts any

	// AnyName makes Open accept a stored node name that differs from Name. Only [Dir.Rename] changes the stored name.
	AnyName bool

	// Room makes SaveState and SavePeers wait while the disk is full. If it is nil, a full
	// disk is an error like any other.
	Room *fsys.Room

	// Offline opens the directory of a stopped node to inspect or change it. The directory
	// must exist, and Identity.Epoch, which counts the node's starts, is not incremented.
	Offline bool

	// DryRun makes Open check the directory without creating, locking or changing it, so another process may have it
	// open. Only the Load methods of the result may be called. FS must be fsys.OS.
	DryRun bool
}

// Dir is an open data directory. Its methods may be called concurrently, except that only
// one goroutine at a time may load or save the state file, and likewise the peers file.
type Dir struct {
	fs   fsys.FS
	path string
	id   Identity
	room *fsys.Room

	created time.Time // of the identity
	dryRun  bool

	mu   sync.Mutex // never held during I/O
	lock io.Closer  // nil after Close
	err  error      // ErrFailed, once a document could not be stored
}

// Open opens the data directory and locks it. It creates the directory if necessary. On
// return, the start counter Identity.Epoch has been durably incremented, and the
// subdirectories exist.
//
// The error is [ErrInUse], [ErrForeign], [ErrOtherNode], [ErrDamaged] or [fsys.ErrNoAccess].
// Existing files are then unchanged.
func Open(path string, opt Options) (*Dir, error) {
	if path == "" {
		return nil, errors.New("open data directory: no path given")
	}
	opt.Rand = cmp.Or(opt.Rand, rand.Reader)
	opt.FS = cmp.Or(opt.FS, fsys.OS)
	fs := opt.FS
	if _, err := fs.Stat(path); err != nil && opt.DryRun {
		if err := cmp.Or(fsys.CheckAccess(fs, path), createError(path, fsys.CheckMkdirAll(path))); err != nil {
			return nil, err
		}
		return &Dir{fs: fs, path: path, lock: io.NopCloser(nil), dryRun: true}, nil
	}
	if !opt.Offline {
		// Check the access first, or a file that this user can't read would be taken for a damaged one.
		if err := cmp.Or(fsys.CheckAccess(fs, path, neededFiles...), makeDir(fs, path)); err != nil {
			return nil, err
		}
	}
	path, err := resolve(fs, path)
	if err != nil {
		return nil, err
	}
	// Validate the directory before creating a lock file in it. d.load checks again once the lock is held.
	var stored identityRecord
	if ours, err := hasIdentity(fs, path); err != nil {
		return nil, err
	} else if ours {
		if stored, err = load(fs, path, opt); err != nil {
			return nil, err
		}
	}
	if opt.DryRun {
		if err := fsys.CheckWrite(filepath.Join(path, lockFile)); err != nil {
			return nil, fmt.Errorf("lock data directory: %w", err)
		}
		return &Dir{fs: fs, path: path, id: stored.Identity, lock: io.NopCloser(nil), dryRun: true}, nil
	}
	lock, err := acquireLock(fs, path)
	if err != nil {
		return nil, err
	}
	d := &Dir{fs: fs, path: path, room: opt.Room, lock: lock}
	if err := d.load(opt); err != nil {
		_ = lock.Close()
		return nil, err
	}
	return d, nil
}

// resolve returns the absolute path without symbolic links. Within one process, locks
// are compared by path, so each directory must have only one path.
func resolve(fs fsys.FS, path string) (string, error) {
	if fs != fsys.OS {
		return path, nil
	}
	abs, err := filepath.Abs(path)
	if err == nil {
		abs, err = filepath.EvalSymlinks(abs)
	}
	if err != nil {
		return "", fmt.Errorf("open data directory %s: %w", path, err)
	}
	return abs, nil
}

// acquireLock locks the data directory at path. If this process runs as root, releasing the lock gives the node's files
// back to the user who runs the node.
func acquireLock(fs fsys.FS, path string) (io.Closer, error) {
	giveBack := fsys.OwnerOf(fs, path).Keep(path, allFiles...)
	file := filepath.Join(path, lockFile)
	lock, err := fs.Lock(file)
	if errors.Is(err, fsys.ErrLocked) {
		return nil, fmt.Errorf("%s: %w by another node (%s is locked); stop that node, or choose another directory", path, ErrInUse, file)
	}
	if err != nil {
		return nil, fmt.Errorf("lock data directory: %w", err)
	}
	giveBack() // so that a new lock file has its owner even if this process is killed
	return dirLock{lock, giveBack}, nil
}

// dirLock is the result of [acquireLock].
type dirLock struct {
	lock     io.Closer
	giveBack func()
}

func (l dirLock) Close() error {
	l.giveBack()
	return l.lock.Close()
}

// load reads or creates the identity and the subdirectories. The lock must be held.
func (d *Dir) load(opt Options) error {
	ours, err := hasIdentity(d.fs, d.path)
	if err != nil {
		return err
	}
	var r identityRecord
	switch {
	case ours:
		r, err = load(d.fs, d.path, opt)
	case opt.Offline:
		err = fmt.Errorf("%s is %w: it has no files of a node", d.path, ErrForeign)
	default:
		// Sync the parent directories. If a crash lost this directory, a node that has voted would come back as new.
		r, err = newIdentityRecord(Identity{Name: opt.Name}), fsys.SyncAncestors(d.fs, d.path)
	}
	// The incremented start counter must be durable before the node sends anything. Otherwise the next start could get
	// the same count: peers would take the disk for an old copy, and request IDs would be used twice.
	if err == nil && !opt.Offline {
		if err = r.addBoot(opt.Rand); err == nil {
			err = r.store(d.fs, d.path)
		}
	}
	if err != nil {
		return err
	}
	// Remove a mark of [MarkIncomplete]. If this node lost its identity file later, the mark would prevent its repair.
	if mark := filepath.Join(d.path, assemblyDir); !opt.Offline && isStaging(d.fs, mark) {
		_ = d.fs.RemoveAll(mark) // the next start tries again
	}
	d.id = r.Identity
	d.created, _ = time.Parse(time.RFC3339, r.Created)
	for _, dir := range []string{d.LogPath(), d.SnapshotPath(), d.MachinePath()} {
		if err := d.fs.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("create a subdirectory in the data directory: %w", err)
		}
	}
	return fsys.MustSyncDir(d.fs, d.path)
}

// Identity returns the identity of the node that owns the directory. It does not change while the Dir is open.
func (d *Dir) Identity() Identity { return d.id }

// Created returns the time at which the node's identity was created, in whole seconds. It is zero if unknown.
func (d *Dir) Created() time.Time { return d.created }

// FS returns the file system of the directory.
func (d *Dir) FS() fsys.FS { return d.fs }

// Path returns the directory. With fsys.OS, it is an absolute path without links.
func (d *Dir) Path() string { return d.path }

// LogPath returns the directory of the Raft log.
func (d *Dir) LogPath() string { return filepath.Join(d.path, logDir) }

// SnapshotPath returns the directory of the snapshots.
func (d *Dir) SnapshotPath() string { return filepath.Join(d.path, snapshotDir) }

// MachinePath returns the directory of the state machine.
func (d *Dir) MachinePath() string { return filepath.Join(d.path, machineDir) }

// LoadState decodes the value last saved by SaveState into v. It returns false if nothing
// was saved. Possible errors are [ErrDamaged], [ErrFailed] and [ErrClosed].
func (d *Dir) LoadState(v any) (bool, error) { return d.loadDocument(stateFile, v) }

// SaveState replaces the content of the node's state file by v, encoded as JSON. It is durable on return. If that
// fails, this and all later calls return [ErrFailed], and the node must stop.
func (d *Dir) SaveState(v any) error { return d.saveDocument(stateFile, d.room, v) }

// SaveFinalState is SaveState for a node that is about to end. If the disk is full,
// it returns an error at once instead of waiting for space.
func (d *Dir) SaveFinalState(v any) error { return d.saveDocument(stateFile, nil, v) }

// LoadPeers decodes the file "peers" into v. Its results are those of [Dir.LoadState].
func (d *Dir) LoadPeers(v any) (bool, error) { return d.loadDocument(peersFile, v) }

// SavePeers is like SaveState, but writes the peers file. It may run concurrently with
// SaveState.
func (d *Dir) SavePeers(v any) error { return d.saveDocument(peersFile, d.room, v) }

// LoadKeyring decodes the file with the cluster's secrets into v. Its results are those of [Dir.LoadState].
func (d *Dir) LoadKeyring(v any) (bool, error) { return d.loadDocument(keyringFile, v) }

// SaveKeyring is like SaveState, but writes the file with the secrets of a cluster that is protected by a cluster
// token.
func (d *Dir) SaveKeyring(v any) error { return d.saveDocument(keyringFile, d.room, v) }

// ClearKeyring replaces the file of SaveKeyring by one without secrets. It doesn't wait for space on
// a full disk.
func (d *Dir) ClearKeyring() error { return d.saveDocument(keyringFile, nil, struct{}{}) }

// LoadHashes decodes the saved state machine hashes into v. The results are as for [Dir.LoadState].
func (d *Dir) LoadHashes(v any) (bool, error) { return d.loadDocument(hashesFile, v) }

// SaveHashes durably replaces the file that holds the state machine's hashes. The file is optional, so SaveHashes
// doesn't wait for space on a full disk, and a failure doesn't affect other calls.
func (d *Dir) SaveHashes(v any) error { return d.saveOptional(hashesFile, v) }

// LoadLag is like LoadState, but reads the file that SaveLag writes.
func (d *Dir) LoadLag(v any) (bool, error) { return d.loadDocument(lagFile, v) }

// SaveLag durably replaces the file that records the time up to which this node has received all writes. The file is
// optional, so errors are handled as in [Dir.SaveHashes].
func (d *Dir) SaveLag(v any) error { return d.saveOptional(lagFile, v) }

func (d *Dir) saveOptional(name string, v any) error {
	b, err := encode(v)
	if err = cmp.Or(err, d.failure()); err != nil {
		return err
	}
	return replace(d.fs, nil, d.path, name, b)
}

// SaveProgram durably records the program of the data directory at path, unless p is unknown or recorded already.
func SaveProgram(fs fsys.FS, path string, p filekind.Program) error {
	old, _ := readAll(fs, filepath.Join(path, filekind.ProgramFile)) // an unreadable record is replaced
	if p == filekind.UnknownProgram || slices.Equal(old, p.Record()) {
		return nil
	}
	return replace(fs, nil, path, filekind.ProgramFile, p.Record())
}

// HashesPath returns the path of the file that SaveHashes writes.
func (d *Dir) HashesPath() string { return filepath.Join(d.path, hashesFile) }

func (d *Dir) loadDocument(name string, v any) (bool, error) {
	if err := d.failure(); err != nil {
		return false, err
	}
	file := filepath.Join(d.path, name)
	b, err := readAll(d.fs, file)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read %s: %w", name, err)
	}
	err = decode(file, b, v)
	return err == nil, err
}

func (d *Dir) saveDocument(name string, room *fsys.Room, v any) error {
	if err := d.failure(); err != nil {
		return err
	}
	b, err := encode(v)
	if err != nil {
		return fmt.Errorf("encode %s: %w", name, err)
	}
	fs := d.fs
	if name == keyringFile {
		fs = fsys.Private(fs)
	}
	if err := replace(fs, room, d.path, name, b); err != nil {
		// Fail permanently: the old or the new file may be on disk now, and a later sync could falsely report success.
		err = fmt.Errorf("%w: store %s: %w", ErrFailed, name, err)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.err = cmp.Or(d.err, err)
		return err
	}
	return nil
}

// failure returns the error that makes the state files of the directory unusable, or nil.
func (d *Dir) failure() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lock == nil && d.err == nil {
		return ErrClosed
	}
	return d.err
}

// Close releases the lock. It may be called more than once.
func (d *Dir) Close() error {
	d.mu.Lock()
	lock := d.lock
	d.lock = nil
	d.mu.Unlock()
	if lock == nil || d.dryRun {
		return nil
	}
	d.removeLateFiles()
	if err := lock.Close(); err != nil {
		return fmt.Errorf("release lock of data directory %s: %w", d.path, err)
	}
	return nil
}

// removeLateFiles deletes files that the node wrote after someone emptied its data directory, as kubeadm does after
// removing a member. Such files would keep a new node from starting there.
//
// The directory counts as emptied if the identity, the log and the lock file are all gone. If the lock file remains, a
// repair may have been interrupted, and it still needs the other files.
func (d *Dir) removeLateFiles() {
	names, err := d.fs.List(d.path)
	if err != nil || slices.Contains(names, lockFile) || slices.Contains(names, identityFile) || slices.Contains(names, logDir) {
		return
	}
	late := []string{stateFile, peersFile, keyringFile, hashesFile, lagFile, differsFile}
	for _, name := range names {
		if slices.Contains(late, strings.TrimSuffix(name, tmpSuffix)) {
			_ = d.fs.Remove(filepath.Join(d.path, name)) // the next Open reports a file that remains
		}
	}
}
