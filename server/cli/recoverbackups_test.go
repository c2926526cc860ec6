package cli

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/s3test"
	"github.com/musterhq/muster/server/cli/internal/backupcmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/recovercmd"
)

// laggingSurvivor returns the data directory of a member at revision 2. The target also has the result of the
// later commands.
func laggingSurvivor(t testing.TB, to string, later ...string) (o backupUser, survivorDir, newestDir string) {
	o.TB, survivorDir, newestDir = t, t.TempDir(), t.TempDir()
	run := func(lines ...string) {
		var stop func()
		o.endpoint, stop = alone(t, "n1", newestDir)
		for _, line := range append(lines, "backup now") {
			o.try(cmdline.ExitOK, line)
		}
		stop()
	}
	run("backup set --to "+to, "put /a 1")
	if err := os.CopyFS(survivorDir, os.DirFS(newestDir)); err != nil {
		t.Fatal(err)
	}
	run(later...)
	return o, survivorDir, newestDir
}

func TestRecoverSaysThatTheBackupsAreNewer(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, dir, newest := laggingSurvivor(t, t.TempDir(), "put /a 2", "put /a 3")
		// The writes that are only in the log count too.
		if err := os.RemoveAll(filepath.Join(newest, "machine")); err != nil {
			t.Fatal(err)
		}
		o.try(cmdline.ExitOK, "recover inspect --data-dir "+newest, "nothing that this member lacks", "this member at revision 4")

		says := []string{"newer state than this member: revision 4", "ends at revision 2", "muster restore --from"}
		o.try(cmdline.ExitOK, "recover inspect --data-dir "+dir, says...)
		o.try(cmdline.ExitUsage, "recover force-new --data-dir "+dir, says...)
		o.try(cmdline.ExitOK, "recover force-new --yes --data-dir "+dir, says...)
		var got struct {
			Generation int
			Backups    recovercmd.BackupReport
		}
		o.decode(cmdline.ExitOK, "recover force-new --yes --data-dir "+dir, &got)
		var restored backupcmd.BackupResult
		o.decode(cmdline.ExitOK, strings.Replace(o.find("^muster (.*)", got.Backups.Command), "NEW-DIR", t.TempDir(), 1), &restored)
		if got.Generation != 1 || restored.Revision != 4 {
			t.Errorf("force-new printed %+v, and its command restores revision %d", got, restored.Revision)
		}

		// The writes that were given up are no reason to warn at the next recovery.
		var stop func()
		o.endpoint, stop = alone(t, "n1", dir)
		o.try(cmdline.ExitOK, "backup now")
		stop()
		o.try(cmdline.ExitOK, "recover inspect --data-dir "+dir, "nothing that this member lacks")
	})
}

func TestRecoverNoticesAChangeWithoutARevision(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, dir, _ := laggingSurvivor(t, t.TempDir(), "role add reader")
		o.try(cmdline.ExitOK, "recover inspect --data-dir "+dir, "newer state", "changes without a revision")
	})
}

func TestRecoverNoticesOtherWritesAtTheSameRevisions(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := filepath.Join(t.TempDir(), "target")
		o, lagging, dir := laggingSurvivor(t, to, "put /a 2")
		// In another place, the member would see that it runs on a copy, and create the target for a series of its own.
		if err := errors.Join(os.RemoveAll(dir), os.Rename(lagging, dir), os.Rename(to, to+".away")); err != nil {
			t.Fatal(err)
		}
		var stop func()
		o.endpoint, stop = alone(t, "n1", dir)
		o.try(cmdline.ExitOK, "put /b 1")
		o.try(cmdline.ExitOK, "put /b 2")
		o.try(cmdline.ExitFailed, "backup now", "mount its disk")
		stop()
		o.try(cmdline.ExitOK, "recover inspect --data-dir "+dir, "Can't check", "muster backup list --from")
		if err := os.Rename(to+".away", to); err != nil {
			t.Fatal(err)
		}
		o.try(cmdline.ExitOK, "recover inspect --data-dir "+dir, "newer state than this member: revision 3", "ends at revision 4")
	})
}

func TestRecoverSendsNothingToAnExcludedTargetAndOutlastsAHungOne(t *testing.T) {
	s3 := s3test.StartFake(t)
	s3.Setenv(t)
	t.Setenv("AWS_ENDPOINT_URL_S3", s3.Endpoint)
	bucket := "s3://" + s3test.Bucket
	o, dir, _ := laggingSurvivor(t, bucket+"/a --s3-path-style", "put /a 2")
	inspect := "recover inspect --backup-timeout 5m --data-dir " + dir
	o.try(cmdline.ExitOK, inspect+" --backup-allow "+bucket, "newer state", "--s3-path-style")

	var requests atomic.Int64
	hung := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		<-r.Context().Done()
	}))
	defer hung.Close()
	t.Setenv("AWS_ENDPOINT_URL_S3", hung.URL)
	for flags, says := range map[string]string{
		"--backup-allow " + bucket + "/b":               "not allowed",
		"--backup-allow=":                               "the list is empty",
		"--backup-allow relative":                       "absolute path",
		"--config " + fileWith(t, "backup-allow: none"): "not allowed",
		"--config " + filepath.Join(dir, "missing"):     "missing",
		"--backup-timeout 0":                            "is 0",
	} {
		o.try(cmdline.ExitOK, inspect+" "+flags, "Can't check", says)
	}
	_, out, _ := runCommand(t, []string{"MUSTER_BACKUP_ALLOW=none"}, strings.Fields(inspect)...)
	if !strings.Contains(out, "not allowed") || requests.Load() > 0 {
		t.Errorf("an excluded target has received %d requests:\n%s", requests.Load(), out)
	}
	o.try(cmdline.ExitOK, "recover force-new --yes --backup-timeout 300ms --data-dir "+dir, "Can't check", "is re-formed")
}
