package cli

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

const noDowngrade = "prevents a downgrade to 0.6.0"

func TestHelpSaysWhatPreventsADowngrade(t *testing.T) {
	for _, command := range []string{"restore", "backup set"} {
		_, help, _ := runMuster(nil, strings.Fields(command+" --help")...)
		if !strings.Contains(strings.Join(strings.Fields(help), " "), noDowngrade) {
			t.Errorf("the help of %s does not say what %s:\n%s", command, noDowngrade, help)
		}
	}
}

func TestBackupSetSaysWhenItPreventsADowngrade(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		endpoint, _ := alone(t, "a", t.TempDir())
		o, set := backupUser{t, endpoint}, "backup set --to "+t.TempDir()
		harmless := func(flags string) {
			if out := o.try(cmdline.ExitOK, set+flags); strings.Contains(out, noDowngrade) {
				t.Errorf("%q requires nothing new:\n%s", flags, out)
			}
		}
		harmless("")
		harmless(" --grace 1h")
		o.try(cmdline.ExitOK, set+" --separate-directories --dry-run", noDowngrade)
		o.try(cmdline.ExitOK, set+" --separate-directories", noDowngrade)
		harmless(" --every 2h")
	})
}
