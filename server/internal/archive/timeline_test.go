package archive

import (
	"testing"
	"time"

	"github.com/musterhq/muster/internal/kvshared/journal"
)

// Files with one position are sorted by time, so a backup from after the correction comes before the wrong ones.
func TestBackupsFromAYearAheadLeaveEarlierTimesValid(t *testing.T) {
	const year = 365 * 24 * 3600
	var s Series
	for _, f := range [][3]uint64{ // the positions, and the time in seconds
		{1, 1, 0}, {1, 2, 5}, {2, 2, year + 10}, {2, 3, year + 11}, {3, 3, year + 12}, {3, 3, year + 100},
		{3, 3, 110}, {3, 4, 115}, {4, 5, 120},
	} {
		file := File{Full: f[0] == f[1], From: journal.Position{Seq: f[0]}, To: journal.Position{Seq: f[1]}, Revision: 1}
		file.Time = epoch.Add(time.Duration(f[2]) * time.Second)
		file.Name = file.nameIn("")
		s.Add(file)
	}
	now := epoch.Add(time.Hour)
	times := newTimeline(&s, now)
	for f := range s.All {
		if wrong := times.wrong[f.Name] != nil; wrong != f.Time.After(now) {
			t.Errorf("%s counts as wrong: %t", f.Name, wrong)
		}
	}
}
