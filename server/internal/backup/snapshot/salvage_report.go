package snapshot

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv/engine"
)

// SalvageReport describes a file that [Salvage] has written.
type SalvageReport struct {
	Bytes    int64 `json:"bytes"`
	Revision int64 `json:"revision"`
	// Complete is set if [SalvageReport.Missing] is empty.
	Complete bool `json:"complete"`
	// Doubt describes all that the file lacks or may lack: [SalvageReport.Missing], and the data that the member itself
	// may never have had. It is not nil.
	Doubt []string `json:"missing"`
	// OtherMembers is set if the cluster had other members, which may have later writes.
	OtherMembers bool `json:"other_members,omitempty"`
	// BetterCopy names a member that is known to hold acknowledged writes that the file lacks.
	BetterCopy string `json:"better_copy,omitempty"`

	// From says what the log was replayed onto: the store, a snapshot or an empty state. The replay began after the log
	// index FromIndex, and ended at Index.
	From      string `json:"from"`
	FromIndex uint64 `json:"from_index"`
	Index     uint64 `json:"index"`

	Damage      []string            `json:"damage,omitempty"`            // includes damage by which no data is lost
	LostEntries []muster.IndexRange `json:"lost_entries,omitempty"`      // after FromIndex
	Unapplied   uint64              `json:"unapplied_entries,omitempty"` // number of intact entries after Index
	OpenEnd     bool                `json:"open_end,omitempty"`          // the log may have had more entries
	Store       engine.Loss         `json:"lost_in_store,omitzero"`      // what From lacks

	// WrongQuotaUsage is set if the log was replayed onto a store whose quota usage counters may have been wrong.
	WrongQuotaUsage bool `json:"wrong_quota_usage,omitempty"`
}

func (r *SalvageReport) isComplete() bool { return len(r.Missing()) == 0 }

// isBetterThan reports whether r salvaged a higher revision than o, or the same revision with less data lost.
func (r *SalvageReport) isBetterThan(o *SalvageReport) bool {
	unnamed := func(r *SalvageReport) int { return len(r.Missing()) - len(r.Store.Keys) }
	return cmp.Or(cmp.Compare(r.Revision, o.Revision), unnamed(o)-unnamed(r), len(o.Store.Keys)-len(r.Store.Keys)) > 0
}

// Missing describes the data that the salvaged snapshot file lacks, one line for each loss. The result is never nil.
func (r *SalvageReport) Missing() []string {
	lines := []string{}
	add := func(when bool, format string, args ...any) {
		if when {
			lines = append(lines, fmt.Sprintf(format, args...))
		}
	}
	if lost := r.LostEntries; len(lost) > 0 {
		skipped := r.Index >= lost[0].First
		add(!skipped, "all writes after revision %d: the log has lost %s", r.Revision, describeEntries(lost))
		add(skipped, "the writes of %s; later writes may have other revisions and results than they had", describeEntries(lost))
	}
	add(r.OpenEnd, "any writes after revision %d: the end of the log is lost, so their number is unknown", r.Revision)
	add(r.BetterCopy != "", "acknowledged writes that %s has; keep the data directory of %[1]s", r.BetterCopy)
	loss := &r.Store
	add(loss.Applied, "any writes after revision %d: the store has lost its place in the log", r.Revision)
	for _, k := range loss.Keys {
		add(k.Kept == 0, "key %q, which was written at revision %d", k.Key, k.Revision)
		add(k.Kept != 0, "the value of key %q from revision %d; the key has that of revision %d", k.Key, k.Revision, k.Kept)
	}
	for _, keys := range loss.Ranges {
		add(true, "possibly writes and deletes of %s", describeRange(keys))
	}
	add(loss.Leases, "possibly leases; a key whose lease is missing never expires")
	add(loss.Users, "possibly users, roles, and that authentication is enabled: check them before clients can connect")
	add(loss.Quotas, "possibly quotas of prefixes: check them with `muster quota list`")
	add(loss.Alarms, "possibly alarms; writes that they refused may have been applied from the log")
	add(loss.HistoryBefore > 0, "the history before revision %d, which is marked as compacted", loss.HistoryBefore)
	add((len(loss.Keys) > 0 || len(loss.Ranges) > 0) && r.Index > r.FromIndex,
		"possibly results of the log entries %d to %d, if they depended on these keys", r.FromIndex+1, r.Index)
	add(r.WrongQuotaUsage && r.Index > r.FromIndex,
		"possibly writes of the log entries %d to %d to prefixes with a quota, because the damage has changed their usage",
		r.FromIndex+1, r.Index)
	return lines
}

func describeEntries(ranges []muster.IndexRange) string {
	var parts []string
	count := 0
	for _, r := range ranges {
		count += int(r.Last - r.First + 1)
		if r.First == r.Last {
			parts = append(parts, fmt.Sprint(r.First))
		} else {
			parts = append(parts, fmt.Sprintf("%d to %d", r.First, r.Last))
		}
	}
	if count == 1 {
		return "entry " + parts[0]
	}
	return "the entries " + strings.Join(parts, ", ")
}

func describeRange(r engine.KeyRange) string {
	switch {
	case len(r.First) == 0 && r.Last == nil:
		return "any keys"
	case r.Last == nil:
		return fmt.Sprintf("keys from %q on", r.First)
	case len(r.First) == 0:
		return fmt.Sprintf("keys up to %q", r.Last)
	case bytes.Equal(r.First, r.Last):
		return fmt.Sprintf("the key %q", r.First)
	}
	return fmt.Sprintf("keys from %q to %q", r.First, r.Last)
}
