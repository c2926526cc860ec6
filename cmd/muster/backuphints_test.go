package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/target"
	"github.com/musterhq/muster/internal/testkit/bubble"
)

func TestRestoreSaysWhatIsMissingAndHowToRestoreAgain(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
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
	})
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
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "")
		o.try(exit.OK, "put /app/a 1")
		o.try(exit.OK, "backup undo --prefix /ap/ --at-revision 2", `no key begins with "/ap/"`)
		o.try(exit.OK, "backup undo --prefix /app/ --at-revision 2", "There is nothing to change.")
	})
}

func TestExportChecksItsDirectoryBeforeItReadsTheBackups(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		missing := filepath.Join(t.TempDir(), "missing")
		backupUser{t, nobody(t)}.try(exit.Failed, "backup export "+filepath.Join(missing, "x.db"), missing)
	})
}

// Watchers of the first restored cluster would miss changes if a second restore reused its revisions.
func TestASecondRestoreIsRefusedButALateMachineAgrees(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, stop := backedUp(t, to, "")
		o.try(exit.OK, "put /a 1")
		o.try(exit.OK, "put /a 2")
		o.try(exit.OK, "backup export - --at-revision 3") // waits until the revision is shipped
		stop()
		series, _ := filepath.Glob(filepath.Join(to, "*"))
		restore := func(revision int, dir string) string {
			return fmt.Sprintf("restore --from %s --name a --at-revision %d --data-dir %s", series[0], revision, dir)
		}

		var first, late, second restoredBackup
		o.decode(exit.OK, restore(2, t.TempDir()), &first)
		o.endpoint, stop = alone(t, "a", first.Dir)
		o.try(exit.OK, "put /a 3")
		stop()
		o.try(exit.CodeOf(muster.ErrData), restore(3, first.Dir), "--at-position", "--bump-revision 2000000000")

		o.endpoint, stop = alone(t, "a", first.Dir)
		o.try(exit.OK, "backup set --to "+to)
		o.try(exit.OK, "backup now")
		stop()
		if o.decode(exit.OK, restore(2, t.TempDir()), &late); late.Backup != first.Backup {
			t.Errorf("the first machine has restored %+v, and a later one %+v", first, late)
		}
		o.try(exit.OK, restore(2, t.TempDir()), "restored to the same state", "--bump-revision 2000000000")
		o.try(exit.OK, restore(3, t.TempDir())+" --bump-revision 1000000000", "would miss changes", "--bump-revision 2000000000")

		code, _, stderr := runCommand(t, nil, strings.Fields(restore(3, t.TempDir()))...)
		if code != exit.Usage {
			t.Fatalf("a second restore: exit %d\n%s", code, stderr)
		}
		o.decode(exit.OK, o.find(`(?m)^  muster (restore .*)$`, stderr), &second)
		if second.Revision != 3 || second.BumpRevision != 2e9 || second.Name != "a" {
			t.Errorf("the printed command restores %+v", second)
		}
	})
}

func TestExpiredChangesAreNotListedAsAGap(t *testing.T) {
	window := func(second int64, onlyFull bool) archive.Window {
		at := archive.Point{Revision: second, Time: time.Unix(1e9+second, 0)}
		return archive.Window{First: at, Last: at, OnlyFull: onlyFull}
	}
	var out strings.Builder
	printWindows(&out, []archive.Window{window(1, true), window(3, false), window(8, false)})
	note := "Before " + listedTime(window(3, false).First.Time) + ", only full backups"
	if got := out.String(); strings.Count(got, "gap") != 1 || !strings.Contains(got, "gap of 5s") || !strings.Contains(got, note) {
		t.Errorf("got\n%s", got)
	}
}
