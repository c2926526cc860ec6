package snapshot

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/storage/fsys"
)

var (
	// ErrInvalid is returned if a manifest is malformed or exceeds a limit.
	ErrInvalid = errors.New("invalid snapshot")
	// ErrDamaged is returned if a file differs from its description in the manifest.
	ErrDamaged = errors.New("damaged snapshot")
	// ErrSender is returned if the sender can't read its snapshot, or has none.
	ErrSender = errors.New("the sender gave up")
	// ErrStale is returned if the store already has a newer snapshot.
	ErrStale = errors.New("a newer snapshot already exists")
	// ErrBusy is returned if the store is already receiving a snapshot, or if another one needs the disk space first.
	ErrBusy = errors.New("another snapshot is in progress")
	// ErrNoSpace is returned if the disk is full. The incomplete snapshot is removed,
	// and the operation can be repeated when there is space.
	ErrNoSpace = errors.New("no space left for a snapshot")
	// ErrStorage is returned if a sync fails, or any other operation fails for a
	// reason other than a full disk. The incomplete snapshot is removed, and the
	// existing ones are unchanged.
	ErrStorage = errors.New("snapshot storage failed")
)

// storageError adds ErrNoSpace or ErrStorage to the error of a file operation
// other than a sync.
func storageError(err error) error {
	switch {
	case err == nil:
		return nil
	case fsys.IsFull(err):
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	return syncError(err)
}

// readError wraps err in ErrDamaged if it indicates data loss. err must come from reading a complete snapshot.
func readError(err error) error {
	if fsys.IsLost(err) {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return err
}

// syncError wraps the error of a sync in ErrStorage. It never uses ErrNoSpace, which
// would make callers retry: a repeated sync can succeed although data has been lost.
func syncError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrStorage, err)
}

// Refusal is the error with which a receiver ends a transfer.
type Refusal struct {
	Code   RefusalCode `json:"code"`
	Reason string      `json:"reason"` // one sentence, for people
}

// Error implements error.
func (r *Refusal) Error() string {
	return fmt.Sprintf("the receiver refused the snapshot (%s): %s", r.Code, r.Reason)
}

// RefusalCode identifies the reason of a [Refusal]. Codes are part of the protocol.
type RefusalCode string

const (
	RefusedBusy    RefusalCode = "busy"  // another snapshot is in progress: try again later
	RefusedStale   RefusalCode = "stale" // it has a newer one
	RefusedInvalid RefusalCode = "invalid"
	RefusedDamaged RefusalCode = "damaged" // the data does not match the manifest
	RefusedNoSpace RefusalCode = "no_space"
	RefusedStorage RefusalCode = "storage"
)

// refusalFor returns the refusal that tells the sender about err. It is nil if
// the connection failed.
func refusalFor(err error) *Refusal {
	for _, r := range []struct {
		err  error
		code RefusalCode
	}{
		{ErrBusy, RefusedBusy}, {ErrStale, RefusedStale}, {ErrInvalid, RefusedInvalid},
		{ErrDamaged, RefusedDamaged}, {ErrNoSpace, RefusedNoSpace}, {ErrStorage, RefusedStorage},
	} {
		if errors.Is(err, r.err) {
			return &Refusal{Code: r.code, Reason: err.Error()}
		}
	}
	return nil
}
