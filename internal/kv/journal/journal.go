// Package journal has the types with which backups read and load a store of package kv.
//
// While backups are on, every member's store keeps a journal: one [Entry] for each command that
// changed keys, leases, users, roles, quotas or the compacted revision. An entry holds no keys or values.
// Backups read those from the store's history, so the store keeps all history after the journal's start.
// The journal is replicated state, so any member can continue where another has stopped.
package journal

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// Position identifies the state of a store after an entry of the backup journal.
type Position struct {
	Seq uint64 `json:"seq"` // rises by one with each entry
	// Sum is a checksum of the timestamps and revisions of all backup journal entries so far. If a cluster was copied
	// and the copies have applied different commands since, their sums differ.
	Sum uint64 `json:"sum,string"`
}

// Next returns the [Position] of the backup journal entry that follows p. Backups store the result, so the way it is
// computed is part of their format.
func (p Position) Next(stamp, revision int64) Position {
	const prime = 0x9e3779b97f4a7c15
	sum := (p.Sum ^ uint64(stamp)) * prime
	sum = (sum ^ sum>>32 ^ uint64(revision)) * prime
	return Position{Seq: p.Seq + 1, Sum: sum ^ sum>>32}
}

// Entry is a backup journal entry, which describes the changes made by one command. An entry without changes represents
// a compaction at revision 0, which only raises the compacted revision from -1 to 0.
type Entry struct {
	Position
	Stamp     int64 // Unix time in nanoseconds at which a member proposed the command; 0: unknown
	Revision  int64 // of the store after the command
	Bytes     int64 // size of the keys and values that the command wrote
	Compacted int64 // the new compacted revision; 0: unchanged

	Leases  []etcdsnap.Lease // granted, or with a new remaining time
	Revoked []int64
	Auth    *AuthChange      // nil: unchanged
	Quotas  []etcdsnap.Quota // set, or deleted if they have no limit
}

// ChangesUnversioned reports whether e changes leases, users, roles or quotas.
func (e *Entry) ChangesUnversioned() bool {
	return len(e.Leases) > 0 || len(e.Revoked) > 0 || e.Auth != nil || len(e.Quotas) > 0
}

// AuthChange is a change of users, roles or authentication.
type AuthChange struct {
	etcdsnap.Auth // Users and Roles list only those that were added or changed
	DeletedUsers  []string
	DeletedRoles  []string
}

// State is the replicated state of the backup journal. It is immutable.
type State struct {
	On         bool
	Start, End Position // the journal has the entries after Start, up to End
	// StartRevision is the store's revision at the start of the backup journal. Later history stays on disk, even if it
	// is compacted.
	StartRevision int64
	Bytes         int64 // sum of Entry.Bytes and of the sizes of the entries themselves
	OwnBytes      int64 // sum of the sizes of the entries themselves

	Version uint64 // number of commands of type [Command] that were applied
	Record  []byte // state of the backup service; the store reads it only through Encrypts and ExpectsBackups
}

// Holds reports whether backups still need history below the given compacted revision, so that it must stay on disk.
func (s *State) Holds(compacted int64) bool { return s.On && s.StartRevision < compacted }

// Encrypts reports whether the backup settings in s.Record require encryption. Unreadable settings count as true.
func (s *State) Encrypts() bool {
	var r struct{ Settings map[string]any }
	return len(s.Record) > 0 && (json.Unmarshal(s.Record, &r) != nil || r.Settings["encrypt_to"] != nil)
}

// ExpectsBackups reports whether backups are on, or have not resumed since a cluster that had them was restored.
func (s *State) ExpectsBackups() bool {
	var r struct {
		NotResumed bool `json:"not_resumed"`
	}
	return s.On || json.Unmarshal(s.Record, &r) == nil && r.NotResumed
}

// Command changes the [State] of the backup journal. It is applied regardless of alarms, permissions and migrations.
type Command struct {
	Version uint64 `json:"version"` // must equal State.Version, or the command is refused with ErrStale
	Record  []byte `json:"record"`
	// On enables or disables the backup journal. Changing it empties the journal, and skips one position: the journal
	// continues from End.Next(Seed, revision). A restore sees that gap, and so knows that changes are missing. A
	// migration from etcd leaves the same kind of gap whenever it changes data.
	On   bool  `json:"on"`
	Seed int64 `json:"seed,omitempty"`
	// Trim removes the backup journal entries up to this sequence number. A value beyond State.End removes them all.
	Trim uint64 `json:"trim,omitempty"`
}

// ErrStale is returned for a [Command] whose Version is out of date, because another Command was applied first.
var ErrStale = errors.New("the state of backups has changed meanwhile")

// Store is the part of a store that backups use.
type Store interface {
	// State returns the state of the backup journal. It is never nil, and is cheap enough to call for each write.
	State() *State
	// Encode encodes c as a command of the store.
	Encode(c Command) ([]byte, error)
	// Stamp adds the timestamp now, in Unix nanoseconds, to an encoded command. While backups are off, it returns the
	// command unchanged.
	Stamp(command []byte, now int64) []byte
	// View passes an immutable view of the store to the read callback. The callback's context is also canceled if the
	// store starts closing or is replaced by a snapshot. Closing the store waits for the callback to return.
	View(ctx context.Context, read func(context.Context, View) error) error
	// ViewForScan is like View, for a caller that reads all versions of all keys. Opening the view takes longer, but
	// the scan does not fill the store's cache.
	ViewForScan(ctx context.Context, read func(context.Context, View) error) error
}

// View is a read-only view of a store at one moment. Callbacks must not keep or modify their arguments.
type View interface {
	// Journal returns the state of the backup journal.
	Journal() *State
	// State returns the revisions, leases, users, roles and quotas. It has no alarms.
	State() (etcdsnap.State, error)
	// Versions visits all key versions that are not compacted, sorted by key and then from newest to oldest. It returns
	// their hash, which equals that of kv.Store.HashKV. progress may be nil.
	Versions(ctx context.Context, visit func(etcdsnap.Change) error, progress func(percent int)) (hash uint32, err error)
	// Entries calls entry for each backup journal entry with after < Seq <= through. All these entries must exist.
	//
	// If change is not nil, Entries also calls it for each entry's puts and deletes, in order. Such a call makes the
	// store cache up to 48 MiB of later puts and deletes until their entries are trimmed, so that the next call need
	// not read the disk.
	Entries(ctx context.Context, after, through uint64, entry func(*Entry) error, change func(etcdsnap.Change) error) error
}

// Loader builds a store from a backup; see kv.Load. Its methods keep no references to their arguments. If the input is
// inconsistent, a method or kv.Load returns an [etcdsnap.ErrDamaged]. The caller may skip a key by leaving out all its
// versions and changes, but must pass every backup journal entry.
type Loader interface {
	// Begin must be called first. It sets the revisions, leases, users, roles and quotas, as returned by View.State.
	Begin(etcdsnap.State) error
	// Version adds one version of a key. Call it in the order of View.Versions, before the first call of Entry.
	Version(etcdsnap.Change) error
	// Entry applies a backup journal entry. The caller then passes the entry's key changes to Change.
	Entry(*Entry) error
	// Change applies a put or delete that belongs to the preceding call of Entry.
	Change(etcdsnap.Change) error
}
