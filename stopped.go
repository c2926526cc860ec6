package muster

import (
	"errors"
	"strings"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/diskio"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// whyStopped converts err, the error that stopped the named node, into a Reason for
// [Node.Why].
func whyStopped(err error, name string) event.Reason {
	withFix := func(why func(string, diagnose.Advice) event.Reason, refusal wire.RefusalCode) event.Reason {
		fix := diagnose.Fix(refusal, name)
		// The error ends with the same advice, for the log.
		return why(strings.TrimSuffix(err.Error(), "; "+member.ErrorText(string(fix))), fix)
	}
	switch {
	case errors.Is(err, ErrRemoved):
		return diagnose.Removed(err.Error())
	case errors.Is(err, ErrRolledBack):
		return withFix(diagnose.RolledBackStopped, wire.RefusedRolledBack)
	case errors.Is(err, ErrOldGeneration):
		return withFix(diagnose.OldGeneration, wire.RefusedOldGeneration)
	case errors.Is(err, ErrDisk) && (diskio.IsFull(err) || errors.Is(err, snapshot.ErrNoSpace)):
		return diagnose.DiskFullStopped(err.Error())
	case errors.Is(err, ErrDisk):
		return diagnose.DiskFailed(err.Error())
	case errors.Is(err, ErrNeedsRepair):
		return diagnose.DataDamagedRepairable(err.Error())
	case errors.Is(err, ErrData):
		return diagnose.DataDamaged(err.Error())
	}
	return diagnose.Stopped(err.Error())
}
