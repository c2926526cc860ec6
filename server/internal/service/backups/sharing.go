package backups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// Any member may become the uploader, so all must be able to write to the target, and see the same folder there. The
// uploader probes the members regularly, and keeps the results in the backup record, from which every member reports them.
//
// If the members see different folders without Settings.Separate, one folder is preferred. Other folders get backups only
// while no member can write them to the preferred one, because a backup on a member's own disk is better than none.

// These are the times between two probes of a member. A member that has joined or restarted is probed at once.
const (
	probeInterval = 5 * time.Second
	// S3 charges for each request, and a bucket can't be unmounted.
	bucketProbeInterval = 5 * time.Minute
	bucketRetryInterval = 30 * time.Second // after a failure
	// On a target that locks its files, each probe leaves a file behind.
	lockedProbeInterval = time.Hour
)

// watchMembers probes the members until ctx ends.
func (u *uploader) watchMembers(ctx context.Context) {
	type schedule struct {
		run  string // see readiness
		next time.Time
	}
	schedules := map[cluster.NodeID]schedule{}
	for ; ctx.Err() == nil; _ = wait.Sleep(ctx, probeInterval) {
		members := u.Node.Status().Members
		if len(members) == 1 && len(u.current().Unwritable) == 0 {
			continue // the uploads show whether the only member can write
		}
		due, runs := u.responding(ctx, members)
		due = slices.DeleteFunc(due, func(m cluster.MemberStatus) bool {
			s := schedules[m.ID]
			return s.run == runs[m.ID] && time.Now().Before(s.next)
		})
		probes, err := u.checkMembers(ctx, due)
		if err != nil {
			continue // the uploads report a failure of the target
		}
		for _, p := range probes {
			schedules[p.member.ID] = schedule{runs[p.member.ID], time.Now().Add(u.policy.pauseAfter(p))}
		}
	}
}

// pauseAfter returns the minimum time between a routine probe and the next one of that member.
func (p policy) pauseAfter(last probe) time.Duration {
	switch {
	case last.Warning != "":
		return lockedProbeInterval
	case p.IsDirectory():
		return 0
	case !last.ok():
		return bucketRetryInterval
	}
	return bucketProbeInterval
}

// checkMembers probes the members, and records the results.
func (u *uploader) checkMembers(ctx context.Context, members []cluster.MemberStatus) ([]probe, error) {
	if len(members) == 0 {
		return nil, nil
	}
	marker := u.current().Marker
	if err := u.checkFolder(ctx); err != nil {
		return nil, err
	}
	probes := u.probeMembers(ctx, members, marker)
	return probes, u.update(ctx, func(e *edit) {
		if e.Marker == marker {
			u.recordFolder(e, marker, probes)
		}
	})
}

// checkFolder returns an error unless this member still sees the folder that has the backups. The next scrub deals with
// another folder; see checkSeries.
func (u *uploader) checkFolder(ctx context.Context) error {
	marker, err := archive.Mark(ctx, u.target, u.series)
	if err == nil && marker != u.current().Marker {
		return fmt.Errorf("the folder %s was replaced by another: check that its disk is mounted", u.series)
	}
	return err
}

// probeMembers probes those of the members that respond. A failure counts only if it recurs, because the member may
// have stopped meanwhile. marker is the ID that this member has just read from the marker file.
func (u *uploader) probeMembers(ctx context.Context, members []cluster.MemberStatus, marker string) (probes []probe) {
	seek := ""
	if u.policy.IsDirectory() && !u.policy.Separate && len(members) > 1 { // a copy of the folder has the same marker
		seek = writeSought(ctx, u.target, u.series)
		defer deleteSought(ctx, u.target, seek)
	}
	for _, last := range []bool{false, true} {
		responding, _ := u.responding(ctx, members)
		members = nil
		for i, p := range u.probeAll(ctx, u.current().backupRecord, responding, probeMarked, seek) {
			if p.ok() && p.Missing && p.Marker == marker {
				p.err = fmt.Errorf("it doesn't see the new files of %s in %s, so one of the two has only a copy of that folder",
					u.self.Name, path.Join(u.target.String(), u.series))
			}
			if p.ok() || last {
				probes = append(probes, p)
			} else {
				members = append(members, responding[i])
			}
		}
	}
	return probes
}

// recordFolder records the ID that this member has read from the marker file, and the results of probes. It reports
// whether this uploader continues.
func (u *uploader) recordFolder(e *edit, marker string, probes []probe) bool {
	// 1. Find out whether the marker file was deleted and written again: its ID is new, and no member reads the old one.
	old := e.Markers[u.self.ID]
	rewritten := old != "" && e.readers(marker) == 0 && !slices.ContainsFunc(probes, func(p probe) bool { return p.Marker == old })
	for id, m := range e.Markers {
		if rewritten && m == old {
			e.Markers[id] = marker
		}
	}

	// 2. Record what each member sees.
	for _, p := range probes {
		if _, failedBefore := e.Unwritable[p.member.ID]; !p.ok() && !failedBefore {
			u.Log.Warn("a member can't write to the backup target", "member", p.member.Name, "err", p.err)
		}
		e.addProbe(p)
	}
	e.Markers = with(e.Markers, u.self.ID, marker)
	members := u.Node.Status()
	isRemoved := func(id cluster.NodeID, _ string) bool {
		_, exists := members.Member(id)
		return !exists
	}
	maps.DeleteFunc(e.Markers, isRemoved)
	maps.DeleteFunc(e.Unwritable, isRemoved)
	e.choosePreferred(marker, probes)

	// 3. Hand over to a member that sees the preferred folder. But if this member stands in for one that has
	// failed, complete a backup first. Otherwise the two could take turns, and neither would complete one.
	busy := marker == e.Marker && (e.FullDue || e.Uploaded != nil) ||
		slices.ContainsFunc(writingTasks, func(t task) bool { return e.hasFailed(t) && e.Failures[t].Member != u.self.Name })
	if next := e.bestOf(probes, false); next != 0 && !e.prefers(marker) && !busy {
		e.Uploader = next
		e.Epoch++
		return false
	}

	// 4. Start over with a full backup in a folder that lacks the earlier ones. If only the marker file is new, keep
	// e.Inventory, so that other deleted files get reported.
	moved := marker != e.Marker && !(rewritten && old == e.Marker)
	if e.Marker = marker; moved {
		e.FullDue, e.Uploaded, e.Inventory = true, nil, inventory{Time: u.Clock.Now(), Seq: e.journal.Start.Seq}
	}
	if moved && u.isOpen() { // this uploader's catalog describes the other folder
		e.Epoch++
		return false
	}
	return true
}

// addProbe records the result of a probe of the backup folder.
func (r *backupRecord) addProbe(p probe) {
	if !p.ok() {
		r.Unwritable = with(r.Unwritable, p.member.ID, errorText(p.err))
		return
	}
	r.Markers = with(r.Markers, p.member.ID, p.Marker)
	delete(r.Unwritable, p.member.ID)
}

// with sets an element of m, which may be nil, and returns the map.
func with[K comparable, V any](m map[K]V, key K, value V) map[K]V {
	if m == nil {
		m = map[K]V{}
	}
	m[key] = value
	return m
}

// readers returns the number of members that have read this ID from the marker file.
func (r *backupRecord) readers(marker string) (n int) {
	for _, m := range r.Markers {
		if m == marker {
			n++
		}
	}
	return n
}

// choosePreferred chooses the folder that is most likely on the share. own is the uploader's marker.
//
// The folder that has the first backups may be on the disk of a member that lacks the mount. So the folder that most
// members see wins, and among equals one that seems to be mounted. Otherwise the choice stays as it is, also while the
// members that see that folder are down.
func (r *backupRecord) choosePreferred(own string, probes []probe) {
	if r.Preferred = cmp.Or(r.Preferred, r.Marker); r.readers(own) > r.readers(r.Preferred) {
		r.Preferred = own
	}
	for _, p := range probes {
		i := slices.IndexFunc(probes, func(p probe) bool { return p.Marker == r.Preferred })
		lead := r.readers(p.Marker) - r.readers(r.Preferred)
		if p.ok() && (lead > 0 || lead == 0 && p.Mounted && i >= 0 && !probes[i].Mounted) {
			r.Preferred = p.Marker
		}
	}
}

// prefers reports whether the folder with this marker is the right place for the backups.
func (r *backupRecord) prefers(marker string) bool {
	return r.Settings.Separate || marker == cmp.Or(r.Preferred, r.Marker, marker)
}

// bestOf returns the first member that has written to the preferred folder, and has passed its last routine probe, which
// alone can tell that folder from a copy. If there is none, bestOf returns 0, unless an uploader is needed. Any member
// that has written will do then, best one with the preferred marker.
func (r *backupRecord) bestOf(probes []probe, needed bool) (best cluster.NodeID) {
	for _, p := range probes {
		switch {
		case !p.ok():
		case r.prefers(p.Marker) && r.Unwritable[p.member.ID] == "":
			return p.member.ID
		case needed && (best == 0 || r.prefers(p.Marker)):
			best = p.member.ID
		}
	}
	return best
}

// isShared reports whether all members see the same backup target: they have read the same ID from its marker file.
func isShared(markers map[cluster.NodeID]string) bool {
	return len(slices.Compact(slices.Collect(maps.Values(markers)))) <= 1
}

const notShared = "the members don't share the target: each backup is only on the member that took it, " +
	"and is lost with that member's disk"

// mayCreate reports whether a member may create a missing backup folder and its parent. Once backups have begun, a
// missing folder usually means an unmounted disk, so it must not be recreated.
//
// A member that has already seen the folder may never create it. Other members may if backups have not begun, or if
// each member uses its own directory.
func (r *backupRecord) mayCreate(id cluster.NodeID) bool {
	begun := len(r.Markers) > 1 || r.Verified != nil || slices.Contains(r.Used, r.Settings.address())
	separate := !isShared(r.Markers) || r.Settings.Separate && len(r.Markers) > 0
	return r.Markers[id] == "" && (!begun || separate)
}

// folders has the names of the members that see each folder.
type folders map[string][]string

// foldersOf groups the members whose probes have succeeded.
func foldersOf(probes []probe) folders {
	f := folders{}
	for _, p := range probes {
		folder := p.Marker
		if p.Missing {
			folder = "missing"
		}
		if p.ok() {
			f[folder] = append(f[folder], p.member.Name)
		}
	}
	return f
}

// String returns a text such as "the files at n1 and n2 are not those at n3". f must have several folders.
func (f folders) String() string {
	var groups []string
	for _, names := range f {
		groups = append(groups, strings.Join(slices.Sorted(slices.Values(names)), " and "))
	}
	slices.Sort(groups)
	return "the files at " + groups[0] + " are not those at " + strings.Join(groups[1:], ", or at ")
}

// sharingReasons returns the problems that the probes of the members have found.
func (r *backupRecord) sharingReasons(members *cluster.Status) (reasons []event.Reason) {
	seen := folders{}
	for _, m := range members.Members {
		switch cause, failed := r.Unwritable[m.ID]; {
		case failed && m.ID == r.Uploader && r.uploaderFails(): // that failure is reported already
		case failed:
			reasons = append(reasons, diagnose.BackupUnwritable(m.Name, cause))
		case r.Markers[m.ID] != "":
			seen[r.Markers[m.ID]] = append(seen[r.Markers[m.ID]], m.Name)
		}
	}
	if len(seen) > 1 && !r.Settings.Separate {
		reasons = append(reasons, diagnose.BackupNotShared(r.Settings.Location, seen.String(), r.Series))
	}
	return reasons
}
