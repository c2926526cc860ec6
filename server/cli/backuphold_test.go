package cli

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// putAndBackUp writes a key in a file of changes of its own, and takes a full backup after a pause.
func (o backupUser) putAndBackUp(value string, pause time.Duration) {
	o.try(cmdline.ExitOK, "put /a "+value)
	time.Sleep(pause)
	o.try(cmdline.ExitOK, "backup now")
}

func TestAShorterRetentionShowsWhatExpiresAndSparesHolds(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, stop := backedUp(t, to, "")
		o.try(cmdline.ExitOK, "put /a early")
		o.try(cmdline.ExitOK, "backup hold early --at "+instant(), "revision 2 is held")
		o.try(cmdline.ExitOK, "put /a held")
		o.try(cmdline.ExitOK, "backup hold before-upgrade", "revision 3 is held")
		o.try(cmdline.ExitOK, "backup hold before-upgrade", "nothing was changed")
		o.try(cmdline.ExitUsage, "backup hold now", "means a time")
		for range 5 {
			o.putAndBackUp("later", 25*time.Second)
		}
		o.try(cmdline.ExitOK, "backup set --keep 1m --dry-run", "nothing was changed", "EXPIRING FULL BACKUP", "write 1mo")
		o.try(cmdline.ExitOK, "backup set --keep 1m", "after 24h of running time", "muster backup set --keep ", "24h,7d,4w")
		time.Sleep(time.Second)
		for _, from := range []string{"", " --from " + to} {
			o.try(cmdline.ExitOK, "backup list"+from, "expired; will be deleted after 24h", "before-upgrade")
		}
		o.try(cmdline.ExitOK, "backup set --grace 0s", "as soon as possible")
		time.Sleep(time.Second)
		o.try(cmdline.ExitFailed, "backup undo --all --yes --at-revision 4", "have expired")
		o.try(cmdline.ExitOK, "backup undo --all --yes --at-hold early")
		o.has("/a early")
		o.try(cmdline.ExitOK, "backup release early")
		o.try(cmdline.ExitFailed, "backup undo --all --at-hold early", "has no hold")
		stop()
		o.try(cmdline.ExitOK, "backup verify --from "+to)
		o.try(cmdline.ExitOK, "restore --at-hold before-upgrade --from "+to+" --data-dir "+t.TempDir(), "3, the state of")
	})
}

func TestUndoWaitsForATargetThatIsAway(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := filepath.Join(t.TempDir(), "backups")
		o, _ := backedUp(t, to, "")
		o.putAndBackUp("1", time.Second)
		o.try(cmdline.ExitOK, "del /a")
		rename := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				t.Error(err)
			}
		}
		rename(to, to+".away")
		time.AfterFunc(45*time.Second, func() { rename(to+".away", to) })
		o.try(cmdline.ExitOK, "backup undo --all --yes --at-revision 2 --timeout 5s", "waiting up to")
		o.has("/a 1")
	})
}

func TestVerifyFromFailsForAGap(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, stop := backedUp(t, to, "")
		o.putAndBackUp("1", time.Second)
		o.try(cmdline.ExitOK, "backup off")
		o.try(cmdline.ExitOK, "put /a lost")
		o.try(cmdline.ExitOK, "backup set")
		o.putAndBackUp("2", time.Second)
		o.try(cmdline.ExitOK, "backup verify", "1 gap")
		stop()
		o.try(cmdline.ExitFailed, "backup verify --from "+to, "have a gap", "was restored on this machine")
	})
}

func TestNestedSeriesIsNeverPassedOver(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to, other := t.TempDir(), t.TempDir()
		o, _ := backedUp(t, to, "")
		entries, err := os.ReadDir(to)
		if err != nil {
			t.Fatal(err)
		}
		series := entries[0].Name()
		outer, inner := filepath.Join(to, series), filepath.Join(to, series, series)
		o.try(cmdline.ExitOK, "backup set --to "+other)
		o.putAndBackUp("1", time.Second)
		o.try(cmdline.ExitOK, "backup off")
		if err := os.Rename(filepath.Join(other, series), inner); err != nil {
			t.Fatal(err)
		}
		restore := func() string { return "restore --data-dir " + t.TempDir() + " --from " }
		o.try(cmdline.ExitUsage, restore()+to, "Choose one", inner)
		o.try(cmdline.ExitUsage, restore()+outer, "--at-revision", inner)
		o.try(cmdline.ExitOK, restore()+outer+" --at-revision 1")
		o.try(cmdline.ExitOK, restore()+inner)
		o.try(cmdline.ExitUsage, "backup verify --from "+to, "Choose one", inner)
		o.try(cmdline.ExitOK, "backup list --from "+to, inner)
		o.try(cmdline.ExitOK, "backup verify --from "+outer, "revision 1 of", inner)
		o.try(cmdline.ExitOK, "backup verify --from "+inner, "revision 2 of")
	})
}

func TestScriptsCanTellThatTheNewestFilesAreMissing(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, stop := backedUp(t, to, "")
		o.putAndBackUp("1", time.Second)
		time.Sleep(time.Second) // for the catalog
		stop()
		commands := func() map[string]cmdline.ExitCode {
			return map[string]cmdline.ExitCode{
				"restore --data-dir " + t.TempDir():                 cmdline.ExitIncomplete,
				"restore --at-revision 1 --data-dir " + t.TempDir(): cmdline.ExitIncomplete,
				"backup export " + t.TempDir() + "/db":              cmdline.ExitIncomplete,
				"backup diff 1 newest":                              cmdline.ExitIncomplete,
				"backup log --all":                                  cmdline.ExitFailed,
			}
		}
		from := " -o json --from " + to
		for command := range commands() {
			o.find(`("missing": ?\[\])`, o.try(cmdline.ExitOK, command+from))
		}
		newest, _ := filepath.Glob(to + "/*/*/*_r2_*")
		for _, path := range newest {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
		for command, code := range commands() {
			o.find(`("missing": ?\[\s*")`, o.try(code, command+from))
		}
		o.try(cmdline.ExitOK, "backup diff 1 1"+from) // the keys of that revision are exact
	})
}
