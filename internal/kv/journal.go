package kv

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/auth"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/journal"
)

// Journal is the part of a [Store] that backups use. It implements [journal.Store], and measures the store's data
// separately from its compacted history, which may be kept for backups, or not be freed yet.
type Journal struct{ s *Store }

// Journal returns the store's journal.
func (s *Store) Journal() Journal { return Journal{s} }

// State implements [journal.Store].
func (j Journal) State() *journal.State { return &engineOf(j.s).State().Journal }

// WasEverOn reports whether backups were ever configured. If so, the store's files may contain history kept for them.
func (j Journal) WasEverOn() bool { return j.State().Version > 0 }

// MeasureContent returns the store's size in bytes without compacted history and the journal. Afterwards, [Store.Size]
// excludes the history that was compacted before the call. MeasureContent may read the whole store.
func (j Journal) MeasureContent(ctx context.Context) (bytes int64, err error) {
	err = engineOf(j.s).Use(func(d *engine.Database) (err error) {
		bytes, err = engineOf(j.s).MeasureContent(ctx, d)
		return err
	})
	return bytes, err
}

// MinContent estimates a lower bound on the store's size without compacted history. It reads no files. Until the next
// compaction, the bound is at least the last result of MeasureContent.
func (j Journal) MinContent() (bytes int64) {
	engineOf(j.s).Measure(func(d *engine.Database, m *pebble.Metrics) { bytes = d.MinContent(m) })
	return bytes
}

// Held estimates the bytes of compacted history that stay on disk only for backups, as of the last MeasureContent.
func (j Journal) Held() int64 {
	_, _, held := j.s.sizes()
	return held
}

// Encode implements [journal.Store].
func (Journal) Encode(c journal.Command) ([]byte, error) {
	encoded, err := json.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode a command for the journal: %w", err)
	}
	return append([]byte{opJournal}, encoded...), nil
}

// stampLen is the number of bytes that a timestamp adds to a command.
const stampLen = 1 + 8

// Stamp implements [journal.Store]. It puts the timestamp at the very start of the command, even before the user name
// that [EncodeAs] has prepended.
func (j Journal) Stamp(command []byte, now int64) []byte {
	if !j.State().On {
		return command
	}
	_, command = splitStamp(command)
	out := append(make([]byte, 0, stampLen+len(command)), opStamp)
	return append(binary.BigEndian.AppendUint64(out, uint64(now)), command...)
}

// splitStamp reverses Stamp. If the command has no timestamp, it returns 0 and the whole command.
func splitStamp(command []byte) (stamp int64, inner []byte) {
	if len(command) < stampLen || command[0] != opStamp {
		return 0, command
	}
	return int64(binary.BigEndian.Uint64(command[1:])), command[stampLen:]
}

// journalEntry collects what the current command has changed, for its entry in the journal that backups read.
type journalEntry struct {
	journal.Entry
	compaction bool // the command is a compaction; Entry.Compacted can't show one at revision 0
}

// beginEntry starts to collect what a command changes, for its entry in the journal that backups read.
func (a *applier) beginEntry(stamp int64) {
	a.entry = journalEntry{Stamp: stamp, Leases: a.entry.Leases[:0], Revoked: a.entry.Revoked[:0]}
}

// endEntry adds the entry of an accepted command to the backup journal, if the command has changed something.
func (a *applier) endEntry() error {
	e := &a.entry
	if a.changeCount == 0 && !e.compaction && !e.ChangesUnversioned() {
		return nil
	}
	e.Revision = a.baseRevision
	return a.journal.Add(&e.Entry)
}

// journalAuth records changes of users, roles or auth settings in the current command's backup journal entry. next is
// the new state.
func (a *applier) journalAuth(next *Auth, changed []auth.Write) {
	if !a.journal.On || len(changed) == 0 {
		return
	}
	c := &journal.AuthChange{Enabled: next.Enabled(), Revision: next.Revision()}
	users, roles := auth.Names(changed)
	for _, name := range users {
		if u, exists := next.User(name); exists {
			c.Users = append(c.Users, u)
		} else {
			c.DeletedUsers = append(c.DeletedUsers, name)
		}
	}
	for _, name := range roles {
		if r, exists := next.Role(name); exists {
			c.Roles = append(c.Roles, r)
		} else {
			c.DeletedRoles = append(c.DeletedRoles, name)
		}
	}
	a.entry.Auth = c
}

// cacheUnshipped updates the cache of the changes that are not backed up yet. It runs at the end of an Apply
// call, before the new state is published.
func (a *applier) cacheUnshipped() {
	cache, before := &a.database.Unshipped, &a.database.State.Load().Journal
	if !a.journal.On {
		if before.On {
			cache.Shipped(math.MaxInt64)
		}
		return
	}
	if a.partialBatches == 0 && !a.pending.Imported {
		cache.Add(a.pending.Changes)
	}
	if start := a.journal.Start.Revision; start != before.StartRevision {
		cache.Shipped(start)
	}
}
