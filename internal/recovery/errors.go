package recovery

import (
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/node/statehash"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

// These are muster.ErrData and muster.ErrDisk, which document them.
var (
	ErrData = errors.New("data directory refused")
	ErrDisk = errors.New("disk failed")
)

// Classify wraps an error from an internal package in the matching error of package muster: ErrData, ErrDisk or
// ErrConfig. It returns other errors unchanged.
func Classify(err error) error {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	var corrupt *raftlog.CorruptError
	switch {
	case err == nil, is(member.ErrRemoved, ErrData, ErrDisk):
		return err
	case errors.As(err, &corrupt), is(member.ErrCorrupt, snapshot.ErrDamaged, snapshot.ErrInvalid,
		statemachine.ErrDamaged, datadir.ErrRecurring, statehash.ErrReplayDiffers,
		datadir.ErrInUse, datadir.ErrForeign, datadir.ErrOtherNode, datadir.ErrDamaged, datadir.ErrAssembling, datadir.ErrOccupied,
		member.ErrRolledBack, member.ErrOldGeneration, ErrUnfit, ErrNotOutdated,
		member.ErrPin, member.ErrUnsupported, member.ErrOtherRole, fsys.ErrNoAccess):
		return fmt.Errorf("%w: %w", ErrData, err)
	case is(datadir.ErrPinPlace):
		return fmt.Errorf("%w: %w", member.ErrConfig, err)
	case is(raftlog.ErrFailed, datadir.ErrFailed, snapshot.ErrStorage, snapshot.ErrNoSpace), fsys.IsFull(err):
		return fmt.Errorf("%w: %w", ErrDisk, err)
	}
	return err
}
