package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestBackupLogLeadsToTheUndo(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		dir := t.TempDir()
		o, stop := backedUp(t, dir, "--max-loss 10m")
		for i := range 12 {
			o.try(cmdline.ExitOK, fmt.Sprintf("put /app/%d v", i))
		}
		before := instant()
		o.try(cmdline.ExitOK, "del /app/ --prefix")
		o.try(cmdline.ExitOK, "put /app/new v")
		began := time.Now()
		out := o.try(cmdline.ExitOK, "backup log --prefix /", "14        delete  12 keys that begin with /app/\n", "/app/new  (new, 1 B)")
		if time.Since(began) > time.Minute {
			t.Error("the command has waited for the regular shipment")
		}
		o.try(cmdline.ExitOK, "backup diff "+before+" now", "1 created, 0 changed, 12 deleted")
		o.try(cmdline.ExitOK, o.find(`largest delete \(revision 14\): muster (.*)`, out)+" --yes")
		o.try(cmdline.ExitOK, "backup diff now 13", "0 created, 0 changed, 1 deleted, 12 unchanged")

		o.try(cmdline.ExitOK, "put /app/1 wrong")
		o.try(cmdline.ExitOK, "put /app/10 right")
		out = o.try(cmdline.ExitOK, "backup log /app/1 --values --since 14", `("wrong")`)
		o.try(cmdline.ExitOK, o.find(`last change .*: muster (.*)`, out)+" --yes", "Wrote 1 of 1 key", "undo /app/1 ")
		o.try(cmdline.ExitOK, "backup diff 13 newest --prefix /app/1 --values", `/app/10  ("v" -> "right"`, "1 changed")

		o.try(cmdline.ExitOK, "put /\x1b'\xff \xff")
		o.try(cmdline.ExitOK, "backup log --all", `"/\x1b'\xff"`, `undo $'/\033\047\377'`)
		stop()
		for _, command := range []string{"log --all", "diff 2 now"} {
			out := o.try(cmdline.ExitOK, "backup "+command+" --values --output json --from "+dir, `"key_base64"`, `"value_base64"`, `"end"`)
			for line := range strings.Lines(out) {
				if !json.Valid([]byte(line)) {
					t.Errorf("%s prints %s", command, line)
				}
			}
		}
		for _, wrong := range []string{"log", "log a --all", "log a --since 9 --until 3", "log a --since=", "diff 0 2", "diff soon 2"} {
			o.try(cmdline.ExitUsage, "backup "+wrong+" --from "+dir)
		}
		first, _ := filepath.Glob(filepath.Join(dir, "*", "changes", "*_r15_*"))
		for _, name := range first {
			if err := os.Truncate(name, 100); err != nil {
				t.Fatal(err)
			}
		}
		o.try(cmdline.ExitFailed, "backup log --all --from "+dir, "up to revision 15", "/app/10", "can't be restored")
	})
}

// The catalog doesn't list the newest files yet, but the cluster knows how far it has uploaded.
func TestTheClusterKnowsOfALostEnd(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, _ := backedUp(t, to, "--max-loss 10m")
		time.Sleep(time.Second) // for the catalog
		o.try(cmdline.ExitOK, "put /a 1")
		o.try(cmdline.ExitOK, "backup log /a")
		newest, _ := filepath.Glob(to + "/*/changes/*_r2_*")
		for _, path := range newest {
			os.Remove(path)
		}
		o.try(cmdline.ExitIncomplete, "backup export "+t.TempDir()+"/db", "(revision 2)")
	})
}

func TestBackupLogSaysWhatIsNotShipped(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "--max-loss off")
		o.try(cmdline.ExitOK, "put /a 1")
		o.try(cmdline.ExitOK, "backup now")
		o.try(cmdline.ExitOK, "put /a 2")
		o.try(cmdline.ExitOK, "backup log /a", "only full backups", "not on the target")
		o.try(cmdline.ExitOK, "backup diff newest now", "1 changed")
		o.try(cmdline.ExitFailed, "backup diff 2 99", "use the revision 2.")
		o.try(cmdline.ExitOK, "backup log /a --since 99", "in that period")
	})
}
