// Package archive writes, lists, checks and restores the backups on a target.
package archive

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/target"
	"github.com/musterhq/muster/kv"
)

// ErrDamaged is wrapped by errors about the content of a file, as opposed to a failure to read it.
var ErrDamaged = errors.New("damaged backup")

// File is a file of a series. All fields but those of target.File come from its name.
type File struct {
	target.File
	Full     bool             // a full backup; otherwise a file of changes
	From, To journal.Position // of the states before and after the changes; equal in a full backup
	Revision int64            // at To
	// Time is when a full backup was taken. A file of changes has all that was acknowledged before it.
	Time time.Time
}

// Series is the backups of one cluster: a folder on the target.
type Series struct {
	Name    string // of the folder; empty if the target is the folder itself
	Fulls   []File // oldest first
	Changes []File // sorted by From.Seq, To.Seq and Time
}

// SeriesName returns a new, random name for a series of the cluster with this name and ID.
func SeriesName(cluster, id string) string { return "" }

// Mark makes sure that the series has its marker file, and returns the random ID in that file.
// Members that get different IDs don't share the target.
func Mark(ctx context.Context, t target.Target, series string) (id string, created bool, err error) {
	return "", false, errors.ErrUnsupported
}

// ReadSeries lists a series. It ignores files that muster has not named.
func ReadSeries(ctx context.Context, t target.Target, name string) (*Series, error) {
	return nil, errors.ErrUnsupported
}

// FindSeries lists all series on a target, which may itself be the folder of one.
func FindSeries(ctx context.Context, t target.Target) ([]*Series, error) {
	return nil, errors.ErrUnsupported
}

// Point is a state of a cluster.
type Point struct {
	Position journal.Position `json:"-"`
	Revision int64            `json:"revision"`
	Time     time.Time        `json:"time"`
}

// Window is a period of which every moment can be restored. It begins with a full backup.
type Window struct {
	First Point `json:"first"`
	Last  Point `json:"last"`
}

// Windows returns the periods that the files cover, oldest first. No moment between two can be restored.
func (s *Series) Windows() []Window { return nil }

// Without returns a copy of s that lacks the files for whose names skip returns true.
func (s *Series) Without(skip func(name string) bool) *Series { return nil }

// Moment selects a restore point. The zero value selects the newest.
type Moment struct {
	Time     time.Time // the state that has all changes up to this time
	Revision int64     // the last state with this revision
	Seq      uint64    // the state at this position of the journal
}

// ParseTime reads a time as people type it. A time without a zone is in the location of now.
func ParseTime(text string, now time.Time) (time.Time, error) {
	return time.Time{}, errors.ErrUnsupported
}

// ParseDuration is like [time.ParseDuration], and also accepts days and weeks, as in 7d and 4w.
func ParseDuration(text string) (time.Duration, error) { return 0, errors.ErrUnsupported }

// Keep is a retention policy.
type Keep struct {
	Window time.Duration // every moment of this period is kept
}

// ParseKeep reads a policy such as 24h,7d,4w.
func ParseKeep(text string) (Keep, error) { return Keep{}, errors.ErrUnsupported }

// String describes the policy in words.
func (k Keep) String() string { return "" }

// Expired returns the files that no kept restore point needs, in an order in which they can be deleted.
// Periods are counted back from verified, the name of the newest full backup that was verified.
// Files for which damaged returns true count as absent, and expire with their period.
func (s *Series) Expired(k Keep, verified string, damaged func(name string) bool) []File { return nil }

// WriteOptions configures [WriteFull] and [WriteChanges].
type WriteOptions struct {
	Series     string
	Recipients []string // age public keys; none: no encryption
}

// CheckRecipients returns an error unless all are public keys of age. It never quotes a private key.
func CheckRecipients(recipients []string) error { return errors.ErrUnsupported }

// Summary describes the content of a full backup. It is not encrypted.
type Summary struct {
	Revision   int64  `json:"revision"`
	Compacted  int64  `json:"compacted"`
	Hash       uint32 `json:"hash"`        // see kv.Store.HashKV
	PlainBytes int64  `json:"plain_bytes"` // of all keys and values
	Encrypted  bool   `json:"encrypted"`
}

// FullOptions configures [WriteFull].
type FullOptions struct {
	WriteOptions
	Time     time.Time           // a time just after the view was taken
	SizeHint int64               // size of the store
	Progress func(percent int)   // may be nil
	Confirm  func(Summary) error // called last; if it fails, no file appears. It may be nil.
}

// WriteFull streams a full backup of v to t.
func WriteFull(ctx context.Context, t target.Target, v journal.View, opt FullOptions) (File, Summary, error) {
	return File{}, Summary{}, errors.ErrUnsupported
}

// ChangesOptions configures [WriteChanges].
type ChangesOptions struct {
	WriteOptions
	// Since is the Time of the previous file, or zero. Until is a time before which all acknowledged
	// changes are in the view. Now is a time after the view was taken. The time of an entry is its stamp,
	// raised to just after Since and then lowered to Now, which limits the effect of a wrong clock.
	Since, Until, Now time.Time
	// MaxBytes ends the file early, after the entry that reaches it. The Time of such a file is just
	// before that of the next entry, but no later than Until. 0: no limit.
	MaxBytes int64
}

// WriteChanges streams the entries of v's journal to t, from its start on. If there are none, the
// file has From equal to To, and records that nothing has changed until its Time.
func WriteChanges(ctx context.Context, t target.Target, v journal.View, opt ChangesOptions) (File, error) {
	return File{}, errors.ErrUnsupported
}

// Check reads a file back and verifies its checksum, and that it has the right name. It needs no key.
// It returns the summary of a full backup. Of a file of changes it sets only Encrypted.
func Check(ctx context.Context, t target.Target, f File) (Summary, error) {
	return Summary{}, errors.ErrUnsupported
}

// Keys are the private keys of age with which backups are read. A nil *Keys has none.
type Keys struct{}

// ReadKeys reads files that age-keygen has written.
func ReadKeys(paths ...string) (*Keys, error) { return nil, errors.ErrUnsupported }

// NewKey returns the content of a new key file, and its public key.
func NewKey() (file []byte, recipient string, err error) { return nil, "", errors.ErrUnsupported }

// ErrNoKey is wrapped by the error for an encrypted file that none of the keys opens.
var ErrNoKey = errors.New("the backup is encrypted")

// ReadOptions configures the functions that restore.
type ReadOptions struct {
	Keys     *Keys
	Progress func(percent int) // may be nil
	Prefix   []byte            // Extract loads only the keys with this prefix
}

// Extracted describes what [Extract] has restored.
type Extracted struct {
	Point            // Time is that of the last change, or of the full backup
	Series  string   `json:"series"`
	Full    string   `json:"full"`              // name of the full backup
	Changes int      `json:"changes"`           // number of files of changes
	Skipped []string `json:"skipped,omitempty"` // errors of damaged files that were not needed after all
}

// Extract writes the state at a moment to the empty directory dir, as kv.Load does.
func Extract(ctx context.Context, t target.Target, s *Series, at Moment, dir string, opt ReadOptions) (Extracted, error) {
	return Extracted{}, errors.ErrUnsupported
}

// Verified is the result of [Verify].
type Verified struct {
	Extracted
	Hash kv.KeysHash `json:"-"`    // of the restored store
	Keys int64       `json:"keys"` // number of keys at the revision
}

// Verify restores a moment in a new directory below scratch, reads the restored store, and removes it.
// If the moment is that of a full backup, the hash must be the one in its summary. If scratch has too
// little free space, the error wraps ENOSPC.
func Verify(ctx context.Context, t target.Target, s *Series, at Moment, scratch string, opt ReadOptions) (Verified, error) {
	return Verified{}, errors.ErrUnsupported
}

// RestoreOptions configures [Restore].
type RestoreOptions struct {
	ReadOptions
	Node          muster.RestoreOptions // Restore sets its Source
	BumpRevision  int64                 // see kv.FoundingOptions and Series.Bump
	MarkCompacted bool
}

// Bump returns a number that raises every revision of s far above the newest. It is a multiple of 10^9,
// so that it stays the same while the series grows.
func (s *Series) Bump() int64 { return 0 }

// Restore creates dir as the data directory of a new cluster with the state at a moment.
func Restore(ctx context.Context, t target.Target, s *Series, at Moment, dir string, opt RestoreOptions) (muster.Restoration, Extracted, error) {
	return muster.Restoration{}, Extracted{}, errors.ErrUnsupported
}
