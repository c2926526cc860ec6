package cli

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/backupcmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestUndoOfADeleteJustAfterIt(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "")
		for _, line := range []string{"put /app/a 1", "put /app/b 2", "put /apq 3"} {
			o.try(cmdline.ExitOK, line)
		}
		lease := o.find(`lease (\w+)`, o.try(cmdline.ExitOK, "lease grant 1h"))
		o.try(cmdline.ExitOK, "put /app/lock held --lease "+lease)
		undo := "backup undo --prefix /app/ --at " + instant()
		for _, line := range []string{"del / --prefix", "put /app/b 4", "put /app/new\x1b 5", "lease revoke " + lease, "compact 8"} {
			o.try(cmdline.ExitOK, line)
		}
		const mistaken = "/app/b 4 /app/new\x1b 5"
		o.try(cmdline.ExitOK, undo+" --dry-run --yes", "1 to create, 1 to change, 1 to delete", `delete  "/app/new\x1b"`, "skip    /app/lock")
		o.try(cmdline.ExitUsage, undo, "create  /app/a", "add --yes")
		o.has(mistaken)
		back := o.find(`To undo this undo: muster (.*)`, o.try(cmdline.ExitOK, undo+" --yes", "Wrote 3 of 3 keys"))
		o.has("/app/a 1 /app/b 2")
		o.try(cmdline.ExitOK, undo, "nothing to change")
		o.try(cmdline.ExitOK, back+" --yes")
		o.has(mistaken)
		o.try(cmdline.ExitOK, undo+" --yes --keep-new --without-lease")
		o.has("/app/a 1 /app/b 2 /app/lock held /app/new\x1b 5")
		o.try(cmdline.ExitOK, "backup undo --all --at-revision 4 --yes")
		o.has("/app/a 1 /app/b 2 /apq 3")
		o.try(cmdline.ExitFailed, "backup undo --all --at-revision 1000 --yes", "1000")
		o.try(cmdline.ExitFailed, "backup undo --all --at 2001-01-01 --yes")
		o.has("/app/a 1 /app/b 2 /apq 3")
	})
}

func TestUndoForeseesTheQuotaOfAPrefix(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, _ := backedUp(t, to, "")
		for _, line := range []string{
			"put /k/old " + strings.Repeat("x", 300<<10), "del /k/old", "put /k/new 1", "quota set / --bytes 1KiB",
			"user add root:r", "user grant-role root root", "user add u:p", "role add r", "user grant-role u r",
			"role grant-permission r readwrite / --prefix", "auth enable",
		} {
			o.try(cmdline.ExitOK, line)
		}
		const undo = "backup undo --prefix /k/ --at-revision 2 --yes --user "
		o.try(cmdline.ExitFailed, undo+"root:r --dry-run -o json", `"obstacle": "the prefix`)
		o.try(cmdline.ExitFailed, undo+"root:r", "would exceed its quota", "Nothing was changed")
		o.try(cmdline.ExitFailed, undo+"u:p --from "+to, "would exceed its quota", "Nothing was changed")
		o.try(cmdline.ExitOK, "role revoke-permission r / --prefix --user root:r")
		o.try(cmdline.ExitOK, "role grant-permission r readwrite /k --prefix --user root:r")
		o.try(cmdline.ExitFailed, undo+"u:p --from "+to, "would exceed its quota", "can't be checked")
		o.try(cmdline.ExitOK, "auth disable --user root:r")
		o.has("/k/new 1")
	})
}

// The quota of the store has room only for compressed values, and that of the prefix not for both states.
func TestUndoThatFitsIsNotRefused(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, to := backupUser{TB: t}, t.TempDir()
		o.endpoint, _ = alone(t, "n1", t.TempDir(), func(c *server.Config) { c.Limits.QuotaBytes = 1 << 20 })
		o.try(cmdline.ExitOK, "backup set --max-loss 200ms --to "+to)
		o.try(cmdline.ExitOK, "backup now")
		for _, key := range []string{"/old1", "/old2", "/old3", "/old4", "/new1", "/new2", "/new3"} {
			o.try(cmdline.ExitOK, "put "+key+" "+strings.Repeat("x", 300<<10))
		}
		for _, line := range []string{
			"del /old --prefix", "quota set / --keys 4", "backup now",
			"user add root:r", "user grant-role root root", "user add u:p", "role add r", "user grant-role u r",
			"role grant-permission r readwrite / --prefix", "auth enable",
		} {
			o.try(cmdline.ExitOK, line)
		}
		o.try(cmdline.ExitOK, "backup undo --prefix / --at-revision 5 --yes --user u:p --from "+to, "Wrote 7 ")
	})
}

func TestUndoInAFullStore(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o := backupUser{TB: t}
		o.endpoint, _ = alone(t, "n1", t.TempDir(), func(c *server.Config) { c.Limits.QuotaBytes = 1 << 20 })
		put := func(want cmdline.ExitCode, key string) {
			value := make([]byte, 300<<10)
			rand.Read(value)
			o.try(want, "put "+key+" "+base64.StdEncoding.EncodeToString(value))
		}
		o.try(cmdline.ExitOK, "backup set --max-loss 200ms --to "+t.TempDir())
		o.try(cmdline.ExitOK, "put /a 1")
		o.try(cmdline.ExitOK, "backup now")
		put(cmdline.ExitOK, "/a")
		put(cmdline.ExitOK, "/b")
		o.try(cmdline.ExitOK, "put /a longer")
		o.try(cmdline.ExitFailed, "backup undo --all --at-revision 3 --dry-run", "no room", "--skip-quota-check")
		put(cmdline.ExitFailed, "/c") // raises the alarm

		const undo = "backup undo --all --at-revision 2 --yes"
		o.try(cmdline.ExitFailed, undo+" --dry-run", "NOSPACE")
		o.try(cmdline.ExitUnknown, undo, "Wrote 1 of 2", "muster compact 6 ")
		o.has("/a longer")
		o.try(cmdline.ExitFailed, undo, "--make-room")
		o.try(cmdline.ExitUnknown, undo+" --make-room", "muster compact 7 ")
		for _, line := range []string{"compact 7 --physical", "alarm disarm", undo} {
			o.try(cmdline.ExitOK, line)
		}
		o.has("/a 1")
	})
}

// onWrite calls a function before the first write that contains a text.
type onWrite struct {
	bytes.Buffer
	text string
	call func()
}

func (w *onWrite) Write(b []byte) (int, error) {
	if w.call != nil && bytes.Contains(b, []byte(w.text)) {
		w.call()
		w.call = nil
	}
	return w.Buffer.Write(b)
}

func TestUndoReportsAKeyThatChangesAfterThePreview(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "")
		for i := range listedKeys + 2 {
			o.try(cmdline.ExitOK, fmt.Sprintf("put /%02d old", i))
		}
		undo := "backup undo --prefix / --at " + instant()
		o.try(cmdline.ExitOK, "del / --prefix")
		o.try(cmdline.ExitOK, undo+" --dry-run", "and 2 more")
		var report struct {
			backupcmd.UndoReport
			Keys []backupcmd.PlannedKey
			More bool
		}
		o.decode(cmdline.ExitOK, undo+" --dry-run --show-all", &report)
		if len(report.Keys) != listedKeys+2 || report.More || report.Applied ||
			report.Plan.Create != listedKeys+2 || report.Revision != listedKeys+3 {
			t.Errorf("report %+v", report)
		}

		out := &onWrite{text: "to create", call: func() { o.try(cmdline.ExitOK, "put /03 theirs") }}
		p := &cmdline.Process{Out: out, Err: out, Network: bubble.Network(t)}
		code := run(p, strings.Fields(undo+" --yes --timeout 1m --endpoint "+o.endpoint))
		if code != cmdline.ExitUnknown || !strings.Contains(out.String(), "not written: /03") || !strings.Contains(out.String(), "Wrote 11 of 12") {
			t.Errorf("exit %d\n%s", code, out)
		}
		o.try(cmdline.ExitOK, "get /03 --raw", "theirs")
	})
}

func TestUndoHasThePermissionsOfItsUser(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to := t.TempDir()
		o, _ := backedUp(t, to, "")
		for _, line := range []string{
			"put /mine/a 1", "put /read/a 1", "put /secret/a 1", "del / --prefix", "user add root:r", "user grant-role root root",
			"user add u:p", "role add r", "user grant-role u r", "role grant-permission r readwrite /mine/ --prefix",
			"role grant-permission r read /read/ --prefix", "auth enable",
		} {
			o.try(cmdline.ExitOK, line)
		}
		const undo = "backup undo --user u:p --at-revision 4 --yes --prefix "
		o.try(cmdline.ExitFailed, undo+"/mine/", "--from")
		o.try(cmdline.ExitFailed, undo+"/secret/ --from "+to, "permission denied")
		o.try(cmdline.ExitFailed, undo+"/read/ --from "+to, "permission denied")
		o.try(cmdline.ExitOK, undo+"/mine/ --from "+to, "Wrote 1 of 1")
		o.try(cmdline.ExitOK, "backup undo --user root:r --at-revision 4 --yes --all", "Wrote 2 of 2")
	})
}

// A time in whole seconds can select a later full backup, which may already have the mistake.
func TestUndoWarnsOfAStateThatIsLaterThanTheMoment(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "--max-loss off")
		second := o.find(`(?m)^(\S+) +\S+ +1 to 1$`, o.try(cmdline.ExitOK, "backup list"))
		o.try(cmdline.ExitOK, "backup undo --all --dry-run --at "+second, "a full backup from later in that second")
	})
}

// listedKeys is the number of keys of each kind that an undo lists without --show-all.
const listedKeys = 10
