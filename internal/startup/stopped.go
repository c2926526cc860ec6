package startup

import (
	"errors"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/node/statehash"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// whyStopped converts err, the error that stopped this node, into a Reason for [Node.Why].
func whyStopped(err error, name string) event.Reason {
	withFix := func(why func(string, diagnose.Advice) event.Reason, refusal wire.RefusalCode) event.Reason {
		fix := diagnose.Fix(refusal, name)
		// Strip the advice from the end of the error text, so that the Reason doesn't show it twice.
		return why(strings.TrimSuffix(err.Error(), "; "+string(fix)), fix)
	}
	switch {
	case errors.Is(err, member.ErrRemoved):
		return diagnose.Removed(err.Error())
	case errors.Is(err, member.ErrRolledBack):
		return withFix(diagnose.RolledBackStopped, wire.RefusedRolledBack)
	case errors.Is(err, member.ErrOldGeneration):
		return withFix(diagnose.OldGeneration, wire.RefusedOldGeneration)
	case errors.Is(err, recovery.ErrDisk) && (fsys.IsFull(err) || errors.Is(err, snapshot.ErrNoSpace)):
		return diagnose.DiskFullStopped(err.Error())
	case errors.Is(err, recovery.ErrDisk):
		return diagnose.DiskFailed(err.Error())
	case errors.Is(err, datadir.ErrNeedsRepair):
		return diagnose.DataDamagedRepairable(err.Error())
	case errors.Is(err, statehash.ErrReplayDiffers):
		return diagnose.ReplayDiffersStopped(err.Error())
	case errors.Is(err, recovery.ErrData):
		return diagnose.DataDamaged(err.Error())
	}
	return diagnose.Stopped(err.Error())
}

// whyMemberStopped is like whyStopped, but knows that a witness with a witness token needs a new token to join again.
func whyMemberStopped(err error, self cluster.Member) event.Reason {
	r := whyStopped(err, self.Name)
	excluded := errors.Is(err, member.ErrRemoved) || errors.Is(err, member.ErrRolledBack) || errors.Is(err, member.ErrOldGeneration)
	if excluded && self.WitnessToken != "" {
		r.WayOut = string(diagnose.Fix(wire.RefusedWitness, self.Name))
		r.Text = strings.TrimSuffix(r.Text, "; "+r.WayOut)
	}
	return r
}
