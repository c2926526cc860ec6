package takeover

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// These files are in the data directory.
const (
	recordFile    = "etcd-member.json"
	retiredPrefix = "muster-before-"
	etcdPrefix    = "etcd-before-"
)

// timestamp returns the current time for the name of a subdirectory.
func timestamp() string { return time.Now().UTC().Format("20060102T150405.000Z") }

// content says what the subdirectory "member" holds.
type content string

const (
	nothing     content = ""
	placeholder content = "placeholder"
	database    content = "etcd" // etcd's database, or the stub
)

// memberDir is a fingerprint of the contents of the "member" subdirectory.
type memberDir struct {
	Content content `json:"content"`
	// Sum is a checksum of the start of etcd's database, which changes whenever etcd runs on it.
	Sum string `json:"sum,omitempty"`
	// Created is the time at which the files were created. It distinguishes two restores of the same
	// snapshot, whose files may be equal.
	Created time.Time `json:"created,omitzero"`

	mark mark
}

// hasStub reports whether the subdirectory "member" has muster's stub file in the place of etcd's database.
func (m memberDir) hasStub() bool { return m.Sum == stubSum }

// hasEtcdFiles reports whether the subdirectory "member" holds a real etcd database.
func (m memberDir) hasEtcdFiles() bool { return m.Content == database && !m.hasStub() }

// isMusters reports whether muster, rather than etcd, has created the subdirectory "member".
func (m memberDir) isMusters() bool { return m.Content == placeholder || m.hasStub() }

// memberRecord is the content of recordFile. Scripts for etcd wipe or restore a member by removing or replacing the
// subdirectory "member". The record describes that subdirectory, so that muster notices such a change.
type memberRecord struct {
	Member memberDir `json:"member"`
	// Created is the original creation time of recordFile. If the file system reports a different time, the data
	// directory has been copied, and Member.Created is meaningless.
	Created time.Time `json:"created"`
	// Marks lists the IDs that markFile may contain. Any other ID means that the "member" subdirectory was replaced.
	// An empty list, as in old files, disables the check.
	Marks []string `json:"marks,omitempty"`

	// Importing is set while etcd's data is being imported, until the node's files are complete.
	Importing bool `json:"importing,omitempty"`
	// Retiring is the destination subdirectory for the previous node's files while their move is pending, or "".
	Retiring string `json:"retiring,omitempty"`
	// Swap is set while the "member" subdirectory is being replaced.
	Swap swap `json:"swap,omitzero"`
	// EtcdFiles is the subdirectory to which etcd's files were moved before the node's first start, or "".
	EtcdFiles string `json:"etcd_files,omitempty"`
	// Imported is set if the node was imported from etcd's files in this data directory.
	Imported bool `json:"imported,omitempty"`
	// Retired lists the nodes that used this data directory before and whose files were moved away, oldest first.
	Retired []retiredNode `json:"retired,omitempty"`

	// FixedFounders is set if etcd's list of members has priority over the configured seeds.
	FixedFounders bool `json:"fixed_founders,omitempty"`
	// JoinOnly is set if the node must not found a cluster, because the previous node may have had the
	// last copy of the data.
	JoinOnly bool `json:"join_only,omitempty"`

	// PeerURL is the node's peer URL at its last start. WALDir is the last value of --wal-dir that muster was given.
	// [Export] needs both.
	PeerURL string `json:"peer_url,omitempty"`
	WALDir  string `json:"wal_dir,omitempty"`

	copied bool // see Created
	dryRun bool // no file may be changed
}

// swap describes how the subdirectory "member" is replaced. Both paths are relative to the data directory.
type swap struct {
	In  string `json:"in"`  // has the next subdirectory "member", and is deleted afterwards
	Out string `json:"out"` // gets the current one
}

// retiredNode describes a node whose files were moved away.
type retiredNode struct {
	Dir    string    `json:"dir"`    // the subdirectory that has the files
	Member memberDir `json:"member"` // the subdirectory "member" that they belonged to
}

// earlierData checks whether an operator has put back the "member" subdirectory of a previous node. If so, it returns
// the subdirectory to which that node's muster files were moved. Otherwise it returns "".
func (r *memberRecord) earlierData(dir string, now memberDir) string {
	if now.Content == nothing || r.describes(now) {
		return ""
	}
	for _, old := range slices.Backward(r.Retired) {
		if _, err := os.Stat(filepath.Join(dir, old.Dir)); err == nil && (&memberRecord{Member: old.Member}).describes(now) {
			return old.Dir
		}
	}
	return ""
}

// hadEtcdFiles reports whether the data directory held etcd's data before the node took it over.
func (r *memberRecord) hadEtcdFiles() bool { return r.Member.hasEtcdFiles() || r.EtcdFiles != "" }

// wasRemoved reports whether the subdirectory "member" that r describes has been removed.
func (r *memberRecord) wasRemoved(dir string) bool {
	now, err := inspectMember(dir)
	return err == nil && r.Member.Content != nothing && now.Content == nothing
}

// isReplacedBy reports whether the "member" subdirectory has been replaced since r was saved, judging by its creation
// time. Copying the whole data directory doesn't count as a replacement.
func (r *memberRecord) isReplacedBy(now memberDir) bool {
	return !r.copied && !isSameTime(r.Member.Created, now.Created)
}

// isSameTime reports whether a file's time is still the recorded one. A file system may report an exact time while the
// file is cached, and later the rounded time that it has stored, such as whole even seconds on FAT.
func isSameTime(recorded, now time.Time) bool {
	units := []time.Duration{time.Nanosecond, 100 * time.Nanosecond, time.Microsecond, 10 * time.Millisecond, time.Second, 2 * time.Second}
	return slices.ContainsFunc(units, func(unit time.Duration) bool {
		return now.Truncate(unit).Equal(now) && now.Sub(recorded).Abs() < unit
	})
}

// describes reports whether r matches the given state of the "member" subdirectory, which means that the subdirectory
// has been neither replaced nor modified.
func (r *memberRecord) describes(now memberDir) bool {
	if now.mark.ID != "" && len(r.Marks) > 0 {
		if !slices.Contains(r.Marks, now.mark.ID) {
			return false
		}
		if r.Member.isMusters() && now.isMusters() && r.Member.hasStub() != now.hasStub() {
			return true // the stub was removed, or a crash has interrupted writeStub
		}
	}
	return r.Member.Content == now.Content && r.Member.Sum == now.Sum && !r.isReplacedBy(now)
}

// isSeparated reports whether somebody has copied or moved only the subdirectory "member" of a muster data directory,
// and left muster's own files behind. Call it only for a data directory that lacks those files.
func (r *memberRecord) isSeparated(now memberDir) bool {
	switch {
	case now.hasStub():
		return true
	case now.Content == nothing || r.describes(now):
		return false
	}
	adoptWasInterrupted := !r.Created.IsZero() && r.Member.Content == nothing
	return now.mark.ID != "" || now.Content == placeholder && !adoptWasInterrupted
}

// load returns the content of recordFile in a data directory, and a description of its subdirectory "member".
func load(dir string) (memberRecord, memberDir, error) {
	r, recordErr := loadRecord(dir)
	now, err := inspectMember(dir)
	return r, now, cmp.Or(recordErr, err)
}

// loadRecord reads recordFile in a data directory. It returns the zero value if the file doesn't exist.
func loadRecord(dir string) (r memberRecord, err error) {
	path := filepath.Join(dir, recordFile)
	b, err := os.ReadFile(path)
	if fsys.IsMissing(err) {
		return r, nil
	}
	if err != nil {
		return r, err
	}
	if json.Unmarshal(b, &r) != nil || r.Created.IsZero() {
		return r, refuse(fmt.Errorf("%s is damaged", path), "Remove the file, and start again.")
	}
	now, err := created(path)
	r.copied = !now.Equal(r.Created)
	return r, err
}

// save durably writes r to recordFile in a data directory.
func (r memberRecord) save(dir string) error {
	path := filepath.Join(dir, recordFile)
	tmp := path + ".tmp"
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return fsys.ReplaceFile(fsys.OS, path, tmp, func(w fsys.File) (err error) {
		if r.Created, err = created(tmp); err != nil {
			return err
		}
		if err := json.NewEncoder(w).Encode(r); err != nil {
			return err
		}
		if _, ok := birthTime(tmp); !ok {
			// If the file system refuses this, the directory looks like a copy, and only the marks identify "member".
			_ = os.Chtimes(tmp, r.Created, r.Created)
		}
		return nil
	})
}

// created returns the time at which a file was created. If the file system doesn't record that, it
// returns the time of the last write.
func created(path string) (time.Time, error) {
	if t, ok := birthTime(path); ok {
		return t.UTC(), nil
	}
	info, err := os.Stat(path)
	if err != nil {
		return time.Time{}, err
	}
	return info.ModTime().UTC(), nil
}

// inspectMember describes the subdirectory "member" in a data directory.
func inspectMember(dir string) (memberDir, error) {
	m, err := inspectContent(dir)
	if err == nil && m.Content != nothing {
		m.mark, err = loadMark(dir, m)
	}
	return m, err
}

// inspectContent is like inspectMember, but doesn't read markFile.
func inspectContent(dir string) (m memberDir, err error) {
	db, err := os.Open(etcddir.Database(dir))
	if err == nil {
		defer db.Close()
		sum := sha256.New()
		_, readErr := io.Copy(sum, io.LimitReader(db, 1<<20))
		m.Content, m.Sum = database, hex.EncodeToString(sum.Sum(nil))
		m.Created, err = created(db.Name())
		return m, cmp.Or(readErr, err)
	}
	if !fsys.IsMissing(err) {
		return m, err
	}
	walDir := filepath.Join(dir, "member", "wal")
	if files, _ := os.ReadDir(walDir); len(files) > 0 {
		return m, refuse(fmt.Errorf("%s has etcd's log, but its database %s is missing", walDir, etcddir.Database(dir)),
			"Put the database back. To start without etcd's data, move "+filepath.Dir(walDir)+" away.")
	}
	if m.Created, err = created(filepath.Join(dir, placeholderFile)); fsys.IsMissing(err) {
		return memberDir{}, nil
	}
	m.Content = placeholder
	return m, err
}
