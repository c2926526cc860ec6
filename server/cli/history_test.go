package cli

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestHistoryCrossesDeletionsAndEndsAtTheCompaction(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s := shell{t, servingAlone(t)}
		s.run(cmdline.ExitFailed, "", "history k")
		for _, line := range []string{"put k a", "put k b", "put x 1", "put k b", "del k", "put x 2", "put k \x1b", "del k"} {
			s.run(cmdline.ExitOK, "", line)
		}
		has := func(line, want string) {
			t.Helper()
			if got := strings.Join(strings.Fields(s.run(cmdline.ExitOK, "", line)), " "); !strings.HasSuffix(got, want) {
				t.Errorf("muster %s: printed %q, want the end %q", line, got, want)
			}
		}
		has("history k", `VALUE 9 deleted 8 created 1 1 B "\x1b" 6 deleted 5 changed 3 1 B b 3 changed 2 1 B b 2 created 1 1 B a`)
		has("history k --diff --limit 2", `+\x1b There are older versions: continue with --rev 7, or list all with --limit 0.`)
		has("history k --diff --rev 3 --limit 1 -o json", `"diff": "@@ -1,1 +1,1 @@\n-a\n+b\n" } ], "next_revision": 2 }`)
		s.run(cmdline.ExitOK, "", "compact 4")
		has("history k --diff", "The value is the same. revision 3: changed b The previous version was compacted. "+
			"The history before revision 4 was compacted.")
		s.run(cmdline.ExitFailed, "", "history k --rev 2")
		s.run(cmdline.ExitOK, "", "compact 6")
		has("history k", "6 deleted The history before revision 6 was compacted.")

		for _, line := range []string{"role add r", "role grant-permission r read k"} {
			s.run(cmdline.ExitOK, "", line)
		}
		guard(t, s.endpoint)
		s.run(cmdline.ExitOK, "", "user grant-role ann r --user root:root")
		has("history k --user ann:ann", "6 deleted The history before revision 6 was compacted.")
		s.run(cmdline.ExitFailed, "", "history x --user ann:ann")
	})
}
