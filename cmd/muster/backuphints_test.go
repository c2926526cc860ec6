package main

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/target"
)

func TestRestoreSaysWhatIsMissingAndHowToRestoreAgain(t *testing.T) {
	t.Parallel()
	to := t.TempDir()
	o, stop := backedUp(t, to, "")
	o.try(exit.OK, "put /a 1")
	before := time.Now()
	o.try(exit.OK, "backup now")
	stop()
	restore := func() string { return "restore --from " + to + " --data-dir " + filepath.Join(t.TempDir(), "n") }

	var first, second restoredBackup
	if o.decode(exit.OK, restore(), &first); first.BackupsEnd.Before(before) || first.BackupsEnd.After(time.Now()) {
		t.Errorf("the backups end at %v, but one was taken just after %v", first.BackupsEnd, before)
	}
	again := o.find(`restore again, add (--bump-revision \d+)`, o.try(exit.OK, restore(), "any later writes are missing"))
	o.decode(exit.OK, restore()+" --at-revision 2 "+again, &second)
	if second.BumpRevision < first.BumpRevision+1e9 || !second.BackupsEnd.IsZero() {
		t.Errorf("first restore %+v, second %+v", first, second)
	}
	o.try(exit.Failed, restore()+" --at "+instant(), "use --at-revision 2.")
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
		b := &backupSource{series: series, moment: tt.at, config: target.Config{Location: tt.from}}
		if got := b.hintForMissingMoment(); !strings.Contains(got, tt.want) {
			t.Errorf("%+v from %q: got %q, want %q", tt.at, tt.from, got, tt.want)
		}
	}
}

func TestUndoSaysThatNoKeyHasThePrefix(t *testing.T) {
	t.Parallel()
	o, _ := backedUp(t, t.TempDir(), "")
	o.try(exit.OK, "put /app/a 1")
	o.try(exit.OK, "backup undo --prefix /ap/ --at-revision 2", `no key begins with "/ap/"`)
	o.try(exit.OK, "backup undo --prefix /app/ --at-revision 2", "There is nothing to change.")
}

func TestExportChecksItsDirectoryBeforeItReadsTheBackups(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "missing")
	backupUser{t, nobody(t)}.try(exit.Failed, "backup export "+filepath.Join(missing, "x.db"), missing)
}
