package muster

import (
	"errors"
	"strings"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/diskio"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// whyStopped converts err, the error that stopped the named node, into a Reason for
// [Node.Why].
func whyStopped(err error, name string) event.Reason {
	key := "stopped"
	var refusal wire.RefusalCode
	switch {
	case errors.Is(err, ErrRemoved):
		key = "removed"
	case errors.Is(err, ErrRolledBack):
		key, refusal = "rolled_back:stopped", wire.RefusedRolledBack
	case errors.Is(err, ErrOldGeneration):
		key, refusal = "old_generation", wire.RefusedOldGeneration
	case errors.Is(err, ErrDisk) && (diskio.IsFull(err) || errors.Is(err, snapshot.ErrNoSpace)):
		key = "disk_full:stopped"
	case errors.Is(err, ErrDisk):
		key = "disk_failed"
	case errors.Is(err, ErrNeedsRepair):
		key = "data_damaged:repairable"
	case errors.Is(err, ErrData):
		key = "data_damaged"
	}
	wayOut := diagnose.WayOut(refusal, name)
	text := strings.TrimSuffix(err.Error(), "; "+wayOut) // the error has it for the log
	return diagnose.Reason(key, "error", text, "fix the cause", wayOut)
}
