package backupcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

func TestBackupFileFromTheFutureDoesNotEndTheWaitForAShipment(t *testing.T) {
	b := &Source{Flags: new(pflag.FlagSet), Series: &archive.Series{}, Moment: archive.Moment{Time: time.Now()}}
	if b.Series.Add(archive.File{Time: time.Now().AddDate(1, 0, 0)}); b.shipped() {
		t.Error("the moment counts as shipped")
	}
}

func TestBackupHintExplainsAnIdleBucket(t *testing.T) {
	b := &Source{Flags: new(pflag.FlagSet), Series: &archive.Series{}, Moment: archive.Moment{Time: time.Now()}}
	b.WithMoment()
	b.Config.Location = "s3://bucket"
	b.Series.Add(archive.File{Full: true, Revision: 7, Time: time.Now().Add(-time.Minute)})
	if hint := b.hintForMissingMoment(); !strings.Contains(hint, "idle") || !strings.Contains(hint, "--at-revision 7") {
		t.Errorf("the hint is %q", hint)
	}
}

func TestHintForAMissingMoment(t *testing.T) {
	second := func(n int64) time.Time { return time.Unix(1e9+n, 0) }
	full := func(n int64) archive.File {
		at := journal.Position{Seq: uint64(n)}
		return archive.File{Full: true, From: at, To: at, Revision: n, Time: second(n)}
	}
	series := &archive.Series{Fulls: []archive.File{full(3), full(7)}}
	for _, tt := range []struct {
		at         archive.Moment
		from, want string
	}{
		{archive.Moment{Time: time.Now().Add(time.Hour)}, "/b", "in the future"},
		{archive.Moment{Time: second(8)}, "/b", "--at-revision 7"},
		{archive.Moment{Revision: 8}, "", "--at-revision 7"},
		{archive.Moment{Time: second(2)}, "", "add --from"},
		{archive.Moment{Revision: 2}, "", "add --from"},
		{archive.Moment{Revision: 2}, "/b", "named above"},
		{archive.Moment{Revision: 5}, "", "named above"},
		{archive.Moment{}, "", "named above"},
	} {
		b := (&Source{Flags: new(pflag.FlagSet), Series: series, Config: target.Config{Location: tt.from}}).WithMoment()
		b.Moment = tt.at
		if got := b.hintForMissingMoment(); !strings.Contains(got, tt.want) {
			t.Errorf("%+v from %q: got %q, want %q", tt.at, tt.from, got, tt.want)
		}
	}
}

// A full backup can reach the target before the changes that lead to it. That is no gap.
func TestUndoWaitsForChangesThatAFullBackupHasOvertaken(t *testing.T) {
	second := func(n int64) time.Time { return time.Unix(1e9+n, 0) }
	file := func(from, to int64) archive.File { // position, revision and second are the same number
		return archive.File{
			Full: from == to, From: journal.Position{Seq: uint64(from)}, To: journal.Position{Seq: uint64(to)},
			Revision: to, Time: second(to),
		}
	}
	series := &archive.Series{Fulls: []archive.File{file(1, 1), file(5, 5)}, Changes: []archive.File{file(1, 3)}}
	for n, want := range map[int64]bool{2: true, 3: true, 4: false, 5: true, 6: false} {
		for _, at := range []archive.Moment{{Time: second(n)}, {Revision: n}} {
			if got := (&Source{Series: series, Moment: at}).shipped(); got != want {
				t.Errorf("%+v: shipped is %t, want %t", at, got, want)
			}
		}
	}
}
