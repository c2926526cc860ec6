package backups

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// leftoverAge is the age at which the remains of an interrupted upload are deleted. It is long enough that
// the previous uploader can't still be writing them.
const leftoverAge = 10 * time.Minute

// expire deletes the files that the retention policy no longer needs. It is called only after a full backup was
// verified, so a failed backup never causes a deletion.
func (u *uploader) expire(ctx context.Context, verified *full) error {
	series, err := u.scrub(ctx, false) // so that retention does not keep a damaged file and delete an intact one
	if err != nil {
		return err
	}
	if err := u.checkClocks(ctx, verified.Time); err != nil {
		return err
	}
	expired := series.Expired(u.policy.keep, verified.Name, u.isDamaged)
	// The inventory is updated first. Otherwise the next uploader could report the deleted files as missing.
	err = u.update(ctx, func(e *edit) {
		for _, f := range expired {
			if !isEmpty(f) && !f.Time.After(e.Inventory.Time) {
				e.Inventory.Files--
			}
		}
	})
	if err != nil {
		return err
	}
	for _, f := range expired {
		if err := u.deleteFile(ctx, f.Name); err != nil {
			return err
		}
	}
	return u.target.Clean(ctx, u.series, leftoverAge)
}

// deleteFile deletes a file, and then the report of its damage. In the other order, a file that can't be deleted
// would be reported again and again, and each report would start a full backup.
func (u *uploader) deleteFile(ctx context.Context, name string) error {
	delete(u.files, name) // the file may be gone even after an error
	if err := u.target.Delete(ctx, name); err != nil || !u.current().isDamaged(name) {
		return err
	}
	return u.update(ctx, func(e *edit) {
		e.Damage = slices.DeleteFunc(e.Damage, func(d damage) bool { return d.Name == name })
	})
}

// maxClockLead is how far the time of a backup may be ahead of all other members' clocks.
const maxClockLead = 10 * time.Minute

// checkClocks returns an error if the time of a backup is in the future for all other members that respond.
// Retention counts back from that time, so a clock that is far ahead would make all older backups expire.
func (u *uploader) checkClocks(ctx context.Context, taken time.Time) (err error) {
	for _, m := range u.Node.Status().Members {
		if m.ID == u.self.ID {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, u.ElectionTimeout)
		now, askErr := ask[time.Time](asking, u.backups, m.ID, request{Clock: true})
		cancel()
		switch {
		case askErr != nil:
		case taken.Sub(now) <= maxClockLead:
			return nil
		default:
			err = fmt.Errorf("a clock is wrong: the last backup is from %s, but %s says that it is %s",
				formatTime(taken), m.Name, formatTime(now))
		}
	}
	return err
}
