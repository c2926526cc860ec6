package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// start runs a member in dir, and makes it the endpoint of o.
func (o *backupUser) start(dir string) (stop func()) {
	o.endpoint, stop = alone(o.TB, "n1", dir)
	return stop
}

func (o backupUser) backupStatus() (st backups.Status) {
	o.Helper()
	o.decode(cmdline.ExitOK, "backup status", &st)
	return st
}

// work writes and takes a full backup every ten seconds, for the given time.
func (o backupUser) work(d time.Duration) {
	for range d / (10 * time.Second) {
		o.putAndBackUp("later", 10*time.Second)
	}
}

// isPruned reports whether the folder of a series is gone.
func isPruned(to, series string) bool {
	_, err := os.Stat(filepath.Join(to, series))
	return os.IsNotExist(err)
}

// recovered returns a cluster whose recovery has lost the write "/a lost", the name of its earlier series, and the time
// after that write. The survivor knows the hold "early", but not the hold "late". The cluster reuses revisions.
func recovered(t testing.TB, to, dir, flags string) (o *backupUser, earlier, lost string, stop func()) {
	o = &backupUser{TB: t}
	stop = o.start(dir)
	o.try(cmdline.ExitOK, "backup set --max-loss 2s --to "+to+" "+flags)
	o.try(cmdline.ExitOK, "backup now")
	o.try(cmdline.ExitOK, "put /a early")
	o.try(cmdline.ExitOK, "backup hold early")
	o.try(cmdline.ExitOK, "put /a kept")
	earlier = o.backupStatus().Series
	stop()
	survivor := t.TempDir()
	if err := os.CopyFS(survivor, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	stop = o.start(dir)
	o.try(cmdline.ExitOK, "put /a late")
	o.try(cmdline.ExitOK, "backup hold late")
	o.try(cmdline.ExitOK, "put /a lost")
	lost = instant()
	o.try(cmdline.ExitOK, "backup now")
	stop()
	if os.RemoveAll(dir) != nil || os.Rename(survivor, dir) != nil {
		t.Fatal("can't put the survivor in place")
	}
	return o, earlier, lost, o.recover(dir)
}

// recover re-forms the stopped member in dir, and starts it.
func (o *backupUser) recover(dir string) (stop func()) {
	o.try(cmdline.ExitOK, "recover force-new --yes --data-dir "+dir)
	stop = o.start(dir)
	o.try(cmdline.ExitOK, "backup now")
	return stop
}

func TestCommandsReadTheSeriesFromBeforeARecovery(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to, dir := t.TempDir(), filepath.Join(t.TempDir(), "n1")
		o, earlier, lost, stop := recovered(t, to, dir, "")
		stop()
		stop = o.recover(dir) // a second recovery
		o.try(cmdline.ExitOK, "put /b new")
		o.try(cmdline.ExitOK, "backup now")
		if st := o.backupStatus(); len(st.Earlier) != 2 || len(st.Holds) != 2 || st.Holds[1].Series != earlier {
			t.Errorf("the status has the earlier series %+v and the holds %+v", st.Earlier, st.Holds)
		}
		for _, from := range []string{"", " --from " + to} {
			log := o.try(cmdline.ExitOK, "backup log --all --values"+from, "early", "lost", "new series", "/b")
			if strings.Count(log, "kept") != 1 {
				t.Errorf("a change is not listed once:\n%s", log)
			}
			if log := o.try(cmdline.ExitOK, "backup log /a --values --since early --until late"+from, "kept"); strings.Contains(log, "lost") {
				t.Errorf("the list goes beyond --until:\n%s", log)
			}
			o.try(cmdline.ExitOK, "backup list"+from, earlier, "early", "late")
			o.try(cmdline.ExitOK, "backup diff --values late newest"+from, "late", "kept", "/b")
			o.try(cmdline.ExitOK, "backup verify"+from, "earlier series "+earlier)
			o.try(cmdline.ExitOK, "backup export --at-hold early "+filepath.Join(t.TempDir(), "file")+from, earlier)
		}
		o.try(cmdline.ExitOK, "restore --at-hold late --from "+to+" --data-dir "+t.TempDir(), earlier, "4, the state of")
		o.try(cmdline.ExitOK, "backup hold lost --at "+lost, "revision 5 is held")
		o.try(cmdline.ExitFailed, "backup hold early --at "+lost, "already holds revision 2")
		o.try(cmdline.ExitOK, "backup undo /a --yes --at-hold lost")
		o.has("/a lost /b new")
		o.try(cmdline.ExitOK, "backup release late")
		stop()
		o.try(cmdline.ExitFailed, "restore --at-hold late --from "+to+" --data-dir "+t.TempDir(), "has no hold")
		o.try(cmdline.ExitOK, "restore --at-hold lost --from "+filepath.Join(to, earlier)+" --data-dir "+t.TempDir())
	})
}

func TestAnEarlierSeriesExpiresLateAndSparesItsHolds(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, earlier, lost, _ := recovered(t, to, filepath.Join(t.TempDir(), "n1"), "--keep 20s,2m --grace 30s")
		o.work(90 * time.Second)
		o.try(cmdline.ExitOK, "backup diff --values now "+lost, "lost") // the last state stays for the longest period
		o.try(cmdline.ExitOK, "backup release late")
		o.try(cmdline.ExitOK, "backup set --keep 20s --dry-run -o json", earlier)
		o.try(cmdline.ExitOK, "backup set --keep 20s")
		o.work(20 * time.Second)
		o.try(cmdline.ExitOK, "backup diff --values now "+lost, "lost") // it has expired, but is in its grace period
		o.work(time.Minute)
		o.try(cmdline.ExitFailed, "backup diff now "+lost)
		o.try(cmdline.ExitOK, "backup diff --values early now", "early")
		o.try(cmdline.ExitOK, "backup verify --from "+filepath.Join(to, earlier))
		o.try(cmdline.ExitOK, "backup release early")
		o.work(2 * time.Minute)
		if st := o.backupStatus(); !isPruned(to, earlier) || len(st.Earlier) > 0 {
			t.Errorf("the earlier series is not pruned: %+v", st.Earlier)
		}
	})
}

// A copied data directory with force-new is a common way to a test cluster, and its backups resume by themselves.
func TestARecoveredCopyLeavesTheSeriesOfTheOriginalAlone(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to, dir, clone := t.TempDir(), filepath.Join(t.TempDir(), "n1"), filepath.Join(t.TempDir(), "n1")
		o := &backupUser{TB: t}
		stop := o.start(dir)
		o.try(cmdline.ExitOK, "backup set --max-loss 2s --keep 20s --grace 0s --to "+to)
		o.try(cmdline.ExitOK, "put /a original")
		o.try(cmdline.ExitOK, "backup now")
		series := o.backupStatus().Series
		stop()
		if err := os.CopyFS(clone, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		o.recover(clone)
		o.work(2 * time.Minute)
		o.try(cmdline.ExitOK, "backup status", series+", which is not pruned: another copy")
		o.try(cmdline.ExitOK, "backup verify --from "+filepath.Join(to, series))
	})
}

// A restored cluster can't tell whether the original is lost or only paused.
func TestARestoredClusterLeavesTheSeriesOfTheOriginalAlone(t *testing.T) {
	t.Parallel()
	for name, running := range map[string]bool{"running": true, "stopped": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				to, dir := t.TempDir(), filepath.Join(t.TempDir(), "n1")
				original, stop := backedUp(t, to, "--max-loss 2s --grace 0s --keep 30s")
				original.try(cmdline.ExitOK, "put /a held")
				original.try(cmdline.ExitOK, "backup hold held")
				original.try(cmdline.ExitOK, "put /a last")
				original.try(cmdline.ExitOK, "backup now")
				series := original.backupStatus().Series
				if !running {
					stop()
				}
				o := &backupUser{TB: t}
				o.try(cmdline.ExitOK, "restore --name n1 --from "+to+" --data-dir "+dir)
				o.start(dir)
				o.try(cmdline.ExitOK, "backup set --keep 20s --grace 0s --max-loss 2s --to "+to)
				o.work(20 * time.Second)
				o.try(cmdline.ExitOK, "backup diff --values held now", "held")
				o.try(cmdline.ExitFailed, "backup release held", "neither changes nor prunes")
				o.try(cmdline.ExitOK, "backup release other", "there is no hold")
				if running {
					original.try(cmdline.ExitOK, "put /a original")
				}
				o.work(2 * time.Minute)
				from := " --from " + filepath.Join(to, series)
				o.try(cmdline.ExitOK, "backup verify"+from)
				if !running {
					o.try(cmdline.ExitOK, "backup diff --values held newest"+from, "last")
					return
				}
				original.try(cmdline.ExitOK, "backup verify", series)
				if log := o.try(cmdline.ExitOK, "backup log /a --values"); strings.Contains(log, "original") {
					t.Errorf("the copy lists a later change of the original:\n%s", log)
				}
			})
		})
	}
}
