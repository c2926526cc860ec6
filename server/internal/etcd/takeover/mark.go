package takeover

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// These are the files that muster writes in etcd's subdirectory "member". muster also writes a stub file at the path
// of etcd's database; see stubText.
const (
	placeholderFile = "member/muster.txt"
	markFile        = "member/muster.json"
)

const placeholderText = `muster keeps this member's data beside this directory, not in it. A copy of this directory is no backup.
If this directory is removed, the member starts without data, as a member of etcd does.
etcd can't start here. To go back to etcd with the current data, run "muster export-etcd".
etcdutl refuses to restore a snapshot beside muster's files: use "muster snapshot restore" with the same arguments.
`

// stubText is the content of the stub file that muster puts in place of etcd's database. Installers look for it to
// detect an existing member: k0s checks member/snap/db, and OpenShift checks member/snap. The stub is deliberately not
// a valid database, so that etcd and etcdutl can't mistake it for an empty store. Don't change the text: muster
// recognizes the stub by its checksum.
const stubText = `This is not a database. It shows that this data directory belongs to a member of a cluster.
muster keeps the data beside the directory "member". To save a snapshot, run "muster snapshot save".
`

var stubSum = textSum(stubText)

// textSum returns memberDir.Sum for a stub with this text.
func textSum(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

const markNote = "muster keeps this member's current data beside this directory. Copy the whole data directory, not only this one."

// mark is the content of markFile, which muster writes in etcd's subdirectory "member". muster's data is outside that
// subdirectory. If a script copies only "member", the mark is copied too, and a node that starts on the copy can tell
// that its data is missing.
type mark struct {
	Note    string `json:"note"`
	DataDir string `json:"data_dir"`
	// ID is random, and changes each time the node starts. Copying over existing files keeps their creation times, so
	// only the ID reveals that "member" was overwritten with another member's files or an older copy.
	ID string `json:"id"`
	// Sum is the checksum that etcd's database had when markFile was written; see [memberDir]. A different checksum
	// means that etcd has run on the database or that it was replaced, and markFile is then ignored.
	Sum string `json:"sum,omitempty"`
}

// loadMark reads markFile, which records that muster has used etcd's "member" directory. It returns the zero mark if
// the file is missing, or if etcd's database has changed since the file was written.
func loadMark(dir string, now memberDir) (m mark, err error) {
	b, err := os.ReadFile(filepath.Join(dir, markFile))
	switch {
	case fsys.IsMissing(err):
		return mark{}, nil
	case err != nil:
		return mark{}, err
	case json.Unmarshal(b, &m) != nil || m.ID == "":
		return mark{ID: "damaged"}, nil //nolint:nilerr // the file still shows that muster has used the subdirectory
	case now.hasEtcdFiles() && m.Sum != now.Sum:
		return mark{}, nil
	}
	return m, nil
}

// renewMark writes a new random ID to markFile, so that stale copies of the "member" subdirectory can be detected. It
// does nothing if the subdirectory is missing or no longer matches recordFile.
func renewMark(dir string) error {
	r, now, err := load(dir)
	if err != nil || now.Content == nothing || !r.describes(now) {
		return err
	}
	next := mark{Note: markNote, DataDir: absolute(dir), ID: rand.Text(), Sum: now.Sum}
	b, err := json.MarshalIndent(next, "", "  ")
	if err != nil {
		return err
	}
	// Accept both the old and the new ID while markFile is replaced, because a crash may leave either.
	r.Member, r.Marks = now, []string{now.mark.ID, next.ID}
	if err := r.save(dir); err != nil {
		return err
	}
	if err := writeText(filepath.Join(dir, markFile), string(b)+"\n"); err != nil {
		return err
	}
	r.Marks = []string{next.ID}
	return r.save(dir)
}

// writeStub creates a stub in place of etcd's database file, so that etcd installers see an existing member. It does
// nothing if the "member" subdirectory already has a database, or doesn't match recordFile.
func writeStub(dir string) error {
	r, now, err := load(dir)
	if err != nil || now.Content != placeholder || !r.describes(now) {
		return err
	}
	if err := createStub(dir, stubText); err != nil {
		return err
	}
	// Update recordFile, so that it describes the stub file.
	if r.Member, err = inspectMember(dir); err != nil {
		return err
	}
	return r.save(dir)
}

// createStub writes a stub file at the path of etcd's database. It also creates an empty member/wal, which k3s checks.
func createStub(dir, text string) error {
	return cmp.Or(os.MkdirAll(filepath.Join(dir, "member", "wal"), 0o700), writeText(etcddir.Database(dir), text))
}

// maintainMember updates muster's files in the subdirectory "member". It rewrites markFile, and creates the stub for
// etcd's database as soon as the node belongs to a cluster. It only logs errors: a member must be able to start on a
// full disk.
func (s Start) maintainMember(r memberRecord) {
	dir := s.Node.DataDir
	if r.Member.Content == nothing || checkStopped(dir) != nil {
		return
	}
	listen, _, _ := strings.Cut(s.Node.PeerListen, ",")
	peerURL, walDir := PeerScheme(s.Node)+"://"+cmp.Or(s.Node.PeerAdvertise, listen), cmp.Or(absolute(s.WALDir), r.WALDir)
	var err error
	if peerURL != r.PeerURL || walDir != r.WALDir {
		r.PeerURL, r.WALDir = peerURL, walDir
		err = r.save(dir)
	}
	if err := cmp.Or(err, renewMark(dir)); err != nil {
		s.Log.Warn("can't mark the subdirectory member, so a start on a copy of it may serve outdated data", "err", err)
	}
	if IsDirectory(dir) {
		return
	}
	ensureStub := sync.OnceFunc(func() {
		if err := writeStub(dir); err != nil {
			s.Log.Warn("can't create the file that shows installers of etcd that this member exists; the next start tries again",
				"file", etcddir.Database(dir), "err", err)
		}
	})
	if stored, _ := muster.Inspect(dir); stored.Restored || !stored.ClusterID.IsZero() {
		ensureStub()
		return
	}
	next := s.Node.OnEvent
	s.Node.OnEvent = func(e event.Event) {
		switch e.(type) {
		case event.Founded, event.Joined, event.LeaderChanged: // a member that has repaired its files only finds its leader
			ensureStub()
		}
		if next != nil {
			next(e)
		}
	}
}

// writeText durably replaces a file. It creates the file's directory if necessary.
func writeText(path, text string) error { return etcddir.WriteFile(path, []byte(text)) }
