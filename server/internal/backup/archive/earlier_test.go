package archive

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
)

// seriesEndingAt returns a series with one full backup at a position.
func seriesEndingAt(name string, seq uint64) *Series {
	at := journal.Position{Seq: seq}
	return &Series{
		Name:    name,
		Fulls:   []File{{Full: true, From: at, To: at, Time: time.Unix(int64(seq), 0), State: State{Health: Intact}}},
		Catalog: Catalog{Format: catalogVersion},
		Origin:  &Origin{Series: name, Keep: "1h"},
	}
}

// successor returns a series that has replaced its parent when that ended at a position.
func successor(name, parent string, seq uint64, cause Cause) *Series {
	s := seriesEndingAt(name, seq)
	s.Origin.Parent, s.Origin.Cause = parent, cause
	s.Origin.Ancestors = map[string]End{parent: {Seq: seq, Time: time.Unix(int64(seq), 0)}}
	return s
}

func TestOnlyOneClusterMayChangeAnEarlierSeries(t *testing.T) {
	for name, tt := range map[string]struct {
		others  Lineage // besides "old", which ends at position 9; the first is the cluster's own series
		foreign string
	}{
		"recovered":              {Lineage{successor("a", "old", 9, Recovered)}, ""},
		"recovered twice":        {Lineage{successor("b", "a", 9, Recovered), successor("a", "old", 9, Recovered)}, ""},
		"restored":               {Lineage{successor("a", "old", 9, Restored)}, "original of a restore"},
		"copied":                 {Lineage{successor("a", "old", 9, Copied)}, "another copy"},
		"recovered copy":         {Lineage{successor("b", "a", 9, Recovered), successor("a", "old", 9, Copied)}, "another copy"},
		"restored and recovered": {Lineage{successor("b", "a", 9, Recovered), successor("a", "old", 9, Restored)}, "original of a restore"},
		"rehearsal":              {Lineage{successor("a", "old", 5, Recovered)}, "has written"},
		"after a rehearsal":      {Lineage{successor("a", "old", 9, Recovered), successor("b", "old", 5, Recovered)}, ""},
		"two recoveries":         {Lineage{successor("a", "old", 9, Recovered), successor("b", "old", 9, Recovered)}, "continues it too"},
		"recovered beside a try": {Lineage{successor("a", "old", 9, Recovered), successor("b", "old", 9, Restored)}, ""},
	} {
		line := append(tt.others, seriesEndingAt("old", 9)).Earlier(tt.others[0])
		if e := line[len(line)-1]; e.Name != "old" || (e.Foreign == "") != (tt.foreign == "") || !strings.Contains(e.Foreign, tt.foreign) {
			t.Errorf("%s: the series %s is foreign because %q, want %q", name, e.Name, e.Foreign, tt.foreign)
		}
	}
}

// A cluster may be recovered long after its loss. Its last backup is then older than the retention.
func TestTheRetentionOfAnEarlierSeriesBeginsWhenItIsReplaced(t *testing.T) {
	s := successor("new", "old", 9, Recovered)
	s.Origin.Began = time.Unix(9, 0).AddDate(1, 0, 0)
	e, keep := Lineage{s, seriesEndingAt("old", 9)}.Earlier(s)[0], must(ParseKeep("1h,48h"))
	for hours, want := range map[time.Duration]int{0: 0, 47: 0, 50: 1} {
		if got := e.Unwanted(keep, s.Origin.Began.Add(hours*time.Hour), nil); len(got) != want {
			t.Errorf("after %d hours, %d files have expired, want %d", hours, len(got), want)
		}
	}
}
