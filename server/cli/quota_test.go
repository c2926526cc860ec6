package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestQuotaAndDuCommands(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o := backupUser{TB: t}
		o.endpoint, _ = alone(t, "n1", t.TempDir())
		const prefix, escaped = "/\x1b[2J\xff&/", `/\x1b[2J\xff&/`
		o.try(cmdline.ExitOK, "quota list", "no prefix has a quota")
		o.try(cmdline.ExitUsage, "quota set /a", "--keys, --bytes or both")
		o.try(cmdline.ExitUsage, "quota set /a --keys 0", "a limit above 0")
		o.try(cmdline.ExitUsage, "quota set --keys 1 "+strings.Repeat("a", 257), "1 to 256 bytes")
		o.try(cmdline.ExitOK, "quota delete /a", "has no quota")

		o.try(cmdline.ExitOK, "put "+prefix+"a 1")
		o.try(cmdline.ExitOK, "quota set --keys 1 "+prefix, escaped, "100% is used")
		o.try(cmdline.ExitOK, "quota set --bytes 1KiB "+prefix, "1 key and 1")
		o.try(cmdline.ExitFailed, "put "+prefix+"b 1", escaped, "would exceed its quota")
		o.try(cmdline.ExitOK, "put "+prefix+"a 22")
		o.try(cmdline.ExitOK, "put /b 1")
		o.try(cmdline.ExitOK, "quota list", "11 B", "100%  "+escaped)
		o.try(cmdline.ExitOK, "du / --limit 1", "11 B", "10 B     "+escaped, "(1 more)")
		o.try(cmdline.ExitOK, "du / --output json", `"name_base64": "LxtbMkr/Ji8="`)
		o.try(cmdline.ExitOK, "quota set --keys 010 "+prefix, "10 keys")
		o.try(cmdline.ExitOK, "quota delete "+prefix)
		o.try(cmdline.ExitOK, "put "+prefix+"b 1")
	})
}

func TestRestoredClusterHasTheQuotasOfThatMoment(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to, file := t.TempDir(), filepath.Join(t.TempDir(), "saved.db")
		o, stop := backedUp(t, to, "")
		o.try(cmdline.ExitOK, "put /a/1 x")
		before := instant()
		o.try(cmdline.ExitOK, "quota set /a/ --keys 2")
		between := instant()
		o.try(cmdline.ExitOK, "quota set /a/ --keys 4")
		o.try(cmdline.ExitOK, "snapshot save "+file)
		o.try(cmdline.ExitOK, "backup now")
		stop()
		expectBothVersions(t, filepath.Join(to, "*", "full", "*.full"))
		for source, want := range map[string]string{
			"--from " + to + " --at " + before:  "no prefix",
			"--from " + to + " --at " + between: "50%",
			"--from " + to:                      "25%",
			file:                                "25%",
		} {
			dir := t.TempDir()
			o.try(cmdline.ExitOK, "restore --name n1 --data-dir "+dir+" "+source)
			o.endpoint, stop = alone(t, "n1", dir)
			for strings.Contains(o.try(cmdline.ExitOK, "quota list"), "counting") {
				time.Sleep(commandTime)
			}
			o.try(cmdline.ExitOK, "quota list", want)
			stop()
		}
	})
}

// expectBothVersions checks that the oldest backup file has version 1, and that the
// newest has version 2. Otherwise they would take its quotas for damage.
func expectBothVersions(t testing.TB, pattern string) {
	const versionOffset = 9
	files, _ := filepath.Glob(pattern)
	for want, file := range map[byte]string{1: files[0], 2: files[len(files)-1]} {
		if b, err := os.ReadFile(file); err != nil || b[versionOffset] != want {
			t.Errorf("%s lacks version %d: %v", file, want, err)
		}
	}
}

// A refusal by a quota has the same gRPC code as a message that is too large, whose keys an undo skips.
func TestUndoStopsAtAFullQuota(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "")
		o.try(cmdline.ExitOK, "put /a long")
		o.try(cmdline.ExitOK, "put /a x")
		o.try(cmdline.ExitOK, "quota set /a --bytes 3")
		o.try(cmdline.ExitFailed, "backup undo --all --yes --at-revision 2", "would exceed its quota")
	})
}

func TestUndoFreesAQuotaBeforeItFillsIt(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "")
		value := strings.Repeat("x", 300<<10) // an undo writes such a key in a transaction of its own
		o.try(cmdline.ExitOK, "put /a/1 "+value)
		o.try(cmdline.ExitOK, "del /a/1")
		o.try(cmdline.ExitOK, "put /a/2 x")
		o.try(cmdline.ExitOK, "quota set /a/ --keys 1")
		o.try(cmdline.ExitOK, "backup undo --all --yes --at-revision 2", "Wrote 2 of 2 keys")
	})
}

func TestPrefixesWorkAsTheyArePrinted(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o := backupUser{TB: t}
		o.endpoint, _ = alone(t, "n1", t.TempDir())
		for prefix, printed := range map[string]string{
			"\xff\x00/": `\xff\x00/`, `\xff\x00/`: `\\xff\\x00/`, `"a"/`: `\"a\"/`, `a\b/`: `a\\b/`, "a\b/": `a\b/`, "é/": "é/",
		} {
			o.try(cmdline.ExitOK, "put "+prefix+"k 1")
			o.try(cmdline.ExitOK, "du", "  "+printed+"\n")
			o.try(cmdline.ExitOK, "du "+printed, "  "+printed+"k\n")
			o.try(cmdline.ExitOK, "quota set --keys 1 "+printed, `"`+printed+`"`, "100% is used")
			o.try(cmdline.ExitOK, `quota delete "`+printed+`"`)
		}
		// These prefixes have no keys. A script may pass backslashes literally.
		for arg, printed := range map[string]string{
			`CORP\tom`: `CORP\\tom`, `a\x2db`: `a\\x2db`, `"CORP\tim"`: `CORP\tim`, `"-a\x20"`: `\x2da\x20`, `\xfe`: `\xfe`,
		} {
			o.try(cmdline.ExitOK, "quota set --keys 1 "+arg)
			o.try(cmdline.ExitOK, "quota list", "  "+printed+"\n")
			o.try(cmdline.ExitOK, "quota delete "+printed)
		}
	})
}
