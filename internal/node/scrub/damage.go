package scrub

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// EmitPending emits the DamageFound event of the pending repair, if there is one.
func (s *Scrubber) EmitPending() {
	if r := s.Repairs.Record(); r.Pending() && !r.Repair.Rejoin {
		s.Emit(r.Repair.Damage)
	}
}

// found records damage that the running member is about to repair. It returns false if the node
// has to stop instead.
func (s *Scrubber) found(part datadir.Part, cause error) bool {
	if s.Live.Context().Err() != nil {
		return false
	}
	err := s.Repairs.Found(part, cause)
	s.EmitPending()
	if err != nil {
		s.Live.Stop(err)
	}
	return err == nil
}

// repaired marks the pending repair of the data directory as complete, unless the node is stopping.
func (s *Scrubber) repaired() {
	// Leave the repair pending if the node is stopping, because the member's Replace methods then return early.
	if s.Live.Context().Err() != nil || !s.Repairs.Record().Pending() {
		return
	}
	e, err := s.Repairs.Repaired()
	if err != nil {
		s.Live.Stop(err)
		return
	}
	s.inherited.Store(false)
	if e.Part != "" {
		s.Emit(e)
	}
}

// damagedPart returns the part of the data directory whose damage has caused an error, or "".
func damagedPart(err error) datadir.Part {
	_, corrupt := errors.AsType[*raftlog.CorruptError](err)
	switch {
	case corrupt || errors.Is(err, member.ErrLogIncomplete):
		return datadir.PartLog
	case errors.Is(err, statemachine.ErrDamaged):
		return datadir.PartMachine
	}
	return ""
}

// RecordStop takes the error that is stopping the node, and returns the error to report. If the cause is damaged data,
// RecordStop records the damage for the next start and adds [datadir.ErrNeedsRepair] to the error.
func (s *Scrubber) RecordStop(cause error) error {
	incomplete, part := errors.Is(cause, member.ErrLogIncomplete), damagedPart(cause)
	if part == "" {
		return cause
	}
	err := s.Repairs.Update(func(r *datadir.DamageRecord) {
		r.Repair.LogIncomplete = incomplete
		if s.inherited.Load() {
			r.Count() // the repair has failed, and must not be repeated for ever
		}
	})
	return cmp.Or(err, s.Repairs.Found(part, cause), fmt.Errorf("%w; %w", cause, datadir.ErrNeedsRepair))
}

// Why returns diagnostics about damaged files and their repair.
func (s *Scrubber) Why() []event.Reason {
	if r := s.waiting.Load(); r != nil {
		return []event.Reason{*r}
	}
	// If damage is stopping the node, report it now. Node.Err is nil until the shutdown ends, which can be slow.
	if cause := context.Cause(s.Live.Context()); damagedPart(cause) != "" {
		return []event.Reason{diagnose.DataDamagedRepairable(cause.Error())}
	}
	return s.Repairs.Why()
}

// SuspectSnapshot reports whether a snapshot transfer error suggests that the local snapshot is damaged. If so, it
// tells the scrubber to verify the snapshot immediately.
func (s *Scrubber) SuspectSnapshot(err error) bool {
	refusal, refused := errors.AsType[*snapshot.Refusal](err)
	if !errors.Is(err, snapshot.ErrDamaged) && !(refused && refusal.Code == snapshot.RefusedDamaged) {
		return false
	}
	wait.Notify(s.suspect)
	return true
}

// ReportWait records why the repair of the data directory has to wait, and logs the reason if its code has changed.
func (s *Scrubber) ReportWait(r event.Reason) {
	if was := s.waiting.Swap(&r); was == nil || was.Code != r.Code {
		s.Live.Logger.Warn(r.Text, "reason", r.Code, "way_out", r.WayOut)
	}
}
