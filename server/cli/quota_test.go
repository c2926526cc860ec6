package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/internal/service/prefixes"
)

func TestQuotaAndDuCommands(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o := backupUser{TB: t}
		o.endpoint, _ = alone(t, "n1", t.TempDir())
		const prefix, escaped = "/\x1b[2J\xff&/", `/\x1b[2J\xff&/`
		o.try(exit.OK, "quota list", "no prefix has a quota")
		o.try(exit.Usage, "quota set /a", "--keys, --bytes or both")
		o.try(exit.Usage, "quota set /a --keys 0", "a limit above 0")
		o.try(exit.Usage, "quota set --keys 1 "+strings.Repeat("a", 257), "1 to 256 bytes")
		o.try(exit.Failed, "quota delete /a", "has no quota")

		o.try(exit.OK, "put "+prefix+"a 1")
		o.try(exit.OK, "quota set --keys 1 "+prefix, escaped, "100% is used")
		o.try(exit.OK, "quota set --bytes 1KiB "+prefix, "1 key and 1")
		o.try(exit.Failed, "put "+prefix+"b 1", escaped, "would exceed its quota")
		o.try(exit.OK, "put "+prefix+"a 22")
		o.try(exit.OK, "put /b 1")
		o.try(exit.OK, "quota list", "11 B", "100%  "+escaped)
		o.try(exit.OK, "du / --limit 1", "11 B", "10 B  "+escaped, "(1 more)")
		o.try(exit.OK, "du / --output json", `"name_base64": "LxtbMkr/Ji8="`)
		o.try(exit.OK, "quota set --keys 010 "+prefix, "10 keys")
		o.try(exit.OK, "quota delete "+prefix)
		o.try(exit.OK, "put "+prefix+"b 1")
	})
}

func TestRestoredClusterHasTheQuotasOfThatMoment(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		to, file := t.TempDir(), filepath.Join(t.TempDir(), "saved.db")
		o, stop := backedUp(t, to, "")
		o.try(exit.OK, "put /a/1 x")
		before := instant()
		o.try(exit.OK, "quota set /a/ --keys 2")
		between := instant()
		o.try(exit.OK, "quota set /a/ --keys 4")
		o.try(exit.OK, "snapshot save "+file)
		o.try(exit.OK, "backup now")
		stop()
		expectBothVersions(t, filepath.Join(to, "*", "full", "*.full"))
		for source, want := range map[string]string{
			"--from " + to + " --at " + before:  "no prefix",
			"--from " + to + " --at " + between: "50%",
			"--from " + to:                      "25%",
			file:                                "25%",
		} {
			dir := t.TempDir()
			o.try(exit.OK, "restore --name n1 --data-dir "+dir+" "+source)
			remains, err := muster.OpenRemains(t.Context(), dir)
			if err != nil {
				t.Fatal(err)
			}
			if remains.Features.Has(prefixes.Feature) == (want == "no prefix") {
				t.Errorf("restore %s: the node requires %q", source, remains.Features)
			}
			remains.Close()
			o.endpoint, stop = alone(t, "n1", dir)
			for strings.Contains(o.try(exit.OK, "quota list"), "counting") {
				time.Sleep(commandTime)
			}
			o.try(exit.OK, "quota list", want)
			stop()
		}
	})
}

// expectBothVersions checks that the oldest backup file has version 1, which earlier releases read, and that the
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
		o.try(exit.OK, "put /a long")
		o.try(exit.OK, "put /a x")
		o.try(exit.OK, "quota set /a --bytes 3")
		o.try(exit.Failed, "backup undo --all --yes --at-revision 2", "would exceed its quota")
	})
}

func TestUndoFreesAQuotaBeforeItFillsIt(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, _ := backedUp(t, t.TempDir(), "")
		value := strings.Repeat("x", 300<<10) // an undo writes such a key in a transaction of its own
		o.try(exit.OK, "put /a/1 "+value)
		o.try(exit.OK, "del /a/1")
		o.try(exit.OK, "put /a/2 x")
		o.try(exit.OK, "quota set /a/ --keys 1")
		o.try(exit.OK, "backup undo --all --yes --at-revision 2", "Wrote 2 of 2 keys")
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
			o.try(exit.OK, "put "+prefix+"k 1")
			o.try(exit.OK, "du", "  "+printed+"\n")
			o.try(exit.OK, "du "+printed, "  "+printed+"k\n")
			o.try(exit.OK, "quota set --keys 1 "+printed, `"`+printed+`"`, "100% is used")
			o.try(exit.OK, `quota delete "`+printed+`"`)
		}
		// These prefixes have no keys. Scripts for release 0.4.0 pass backslashes literally.
		for arg, printed := range map[string]string{
			`CORP\tom`: `CORP\\tom`, `a\x2db`: `a\\x2db`, `"CORP\tim"`: `CORP\tim`, `"-a\x20"`: `\x2da\x20`, `\xfe`: `\xfe`,
		} {
			o.try(exit.OK, "quota set --keys 1 "+arg)
			o.try(exit.OK, "quota list", "  "+printed+"\n")
			o.try(exit.OK, "quota delete "+printed)
		}
	})
}
