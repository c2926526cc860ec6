package cli

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

const noDowngrade = "prevents a downgrade below "

func TestHelpSaysWhatPreventsADowngrade(t *testing.T) {
	for command, release := range map[string]string{
		"serve": "0.3.0", "token": "0.3.0", "migrate": "0.3.0", "policy set": "0.3.0", "backup set": "0.3.0",
		"backup hold": "0.4.0", "cert revoke": "0.4.0",
	} {
		_, help, _ := runMuster(nil, strings.Fields(command+" --help")...)
		if !strings.Contains(strings.Join(strings.Fields(help), " "), noDowngrade+release) {
			t.Errorf("the help of %s does not name release %s:\n%s", command, release, help)
		}
	}
}

func TestBackupSetSaysWhenItPreventsADowngrade(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		endpoint, _ := alone(t, "a", t.TempDir())
		o, set := backupUser{t, endpoint}, "backup set --to "+t.TempDir()
		o.try(cmdline.ExitOK, set+" --dry-run", noDowngrade+"0.3.0")
		o.try(cmdline.ExitOK, set, noDowngrade+"0.3.0")
		for _, flags := range []string{" --every 2h", " --grace 1440m --dry-run", " --grace 1440m"} {
			if out := o.try(cmdline.ExitOK, set+flags); strings.Contains(out, noDowngrade) {
				t.Errorf("%s requires nothing new:\n%s", flags, out)
			}
		}
		o.try(cmdline.ExitOK, set+" --grace 1h", noDowngrade+"0.4.0")
	})
}
