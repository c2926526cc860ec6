// Package etcddir reads the data directory of etcd 3.4 to 3.7, and converts it to the state of a
// store. It also creates such a directory.
//
//	member/snap/db      the database, with the effect of the log up to its consistent index
//	member/snap/*.snap  snapshots of the members and of the v2 store
//	member/wal/*.wal    the Raft log, unless --wal-dir names another place
//
// etcd commits its database only from time to time. After a crash, acknowledged writes may be
// in the log alone, so [Dir.Extract] applies the rest of the log as a restart of etcd would.
package etcddir

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/coreos/go-semver/semver"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/storage/fsys"
)

var (
	// ErrRunning is returned if etcd has the directory open.
	ErrRunning = errors.New("etcd is running on this directory")
	// ErrLog is returned if the log is missing or damaged, or doesn't continue the database.
	ErrLog = errors.New("etcd's write-ahead log can't be used")
	// ErrAmbiguous means that a logged request has different effects in different etcd releases. The data directory
	// doesn't record which release was running.
	ErrAmbiguous = errors.New("some releases of etcd execute this request, and others refuse it")
)

// Database returns the path of the database in a data directory.
func Database(dir string) string { return filepath.Join(dir, "member", "snap", "db") }

// Member is a member of etcd's cluster, as etcd encodes it in JSON.
type Member struct {
	Name       string   `json:"name"` // "" if it has never started
	PeerURLs   []string `json:"peerURLs"`
	ClientURLs []string `json:"clientURLs,omitempty"`
}

// Dir is an open etcd data directory. etcd can't use the directory until the Dir is closed.
type Dir struct {
	Members map[uint64]Member // by ID, at the end of the log; includes learners
	Self    uint64            // ID of the member that the directory belongs to

	// Restored is set if `etcdutl snapshot restore` created the directory and the member has not seen a leader since.
	Restored bool
	// HasV2Keys reports whether clients have stored keys through the v2 API. Extract omits them.
	HasV2Keys bool

	LastTerm, LastIndex uint64 // of the last entry of the log
	WALDir              string // the argument of Open

	path    string
	db      *bolt.DB
	applied uint64         // index of the last entry whose effect the database has
	version semver.Version // of the cluster; zero if unknown
	pending []request      // the requests after applied
}

// Open reads a data directory. walDir is the value of etcd's flag --wal-dir, and may be "". The
// errors are [ErrRunning], [ErrLog], [etcdsnap.ErrDamaged] and those of the file system.
func Open(path, walDir string) (*Dir, error) {
	d := &Dir{path: path, WALDir: walDir}
	stored, err := d.readDatabase()
	if err == nil {
		if err = d.readLog(stored); err != nil {
			err = fmt.Errorf("%w: %w", ErrLog, err)
		}
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// Lock prevents etcd from starting on a data directory until the returned Closer is closed. It returns [ErrRunning] if
// etcd is already running there. A missing or damaged database is not an error.
func Lock(path string) (io.Closer, error) {
	db, err := openDatabase(path)
	switch {
	case errors.Is(err, ErrRunning):
		return nil, err
	case err != nil:
		return &Dir{}, nil //nolint:nilerr // etcd can't open the database either
	}
	return db, nil
}

// openDatabase opens and locks the database of a data directory for reading.
func openDatabase(path string) (*bolt.DB, error) {
	db, err := bolt.Open(Database(path), 0, &bolt.Options{ReadOnly: true, Timeout: time.Second})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, ErrRunning
	}
	return db, err
}

// IsAt reports whether path refers to the same directory as d.
func (d *Dir) IsAt(path string) bool { return fsys.SamePath(d.path, path) }

// Close releases the directory.
func (d *Dir) Close() error {
	if d.db == nil {
		return nil
	}
	return d.db.Close()
}

// readDatabase locks the database, sets d.applied and d.version, and returns the members that the
// database lists. That list may include former members: etcd 3.4 doesn't maintain it.
func (d *Dir) readDatabase() (members map[uint64]Member, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { // bbolt panics if a damaged file has wrong offsets
		if cause := recover(); cause != nil {
			err = etcdsnap.Damaged("%s can't be read: %v", Database(d.path), cause)
		}
	}()
	if d.db, err = openDatabase(d.path); errors.Is(err, ErrRunning) {
		return nil, err
	}
	if err == nil {
		_, err = etcdsnap.Open(context.Background(), Database(d.path)) // checks the pages
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", Database(d.path), err)
	}
	members = map[uint64]Member{}
	return members, d.db.View(func(tx *bolt.Tx) error {
		if b := tx.Bucket([]byte("meta")).Get([]byte("consistent_index")); len(b) == 8 {
			d.applied = binary.BigEndian.Uint64(b)
		}
		if b := tx.Bucket([]byte("cluster")); b != nil {
			d.setVersion(string(b.Get([]byte("clusterVersion"))))
		}
		b := tx.Bucket([]byte("members"))
		if b == nil {
			return nil
		}
		return b.ForEach(func(key, value []byte) error {
			var m Member
			id, err := strconv.ParseUint(string(key), 16, 64)
			if err != nil || json.Unmarshal(value, &m) != nil {
				return etcdsnap.Damaged("%s lists the invalid member %.20q", Database(d.path), key)
			}
			members[id] = m
			return nil
		})
	})
}

func (d *Dir) setVersion(text string) {
	if v, err := semver.NewVersion(text); err == nil {
		d.version = *v
	}
}

// before reports whether the cluster may have run a release of etcd before 3.minor.
func (d *Dir) before(minor int64) bool {
	return d.version.LessThan(semver.Version{Major: 3, Minor: minor})
}
