package backupcmd

import (
	"regexp"
	"testing"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/testkit/generated"
)

func TestListOfSettingsIsGenerated(t *testing.T) {
	table := generated.Header("setting", "meaning", "default")
	withDefault := regexp.MustCompile(`^(.*?)(?: \((?:at first|default:) (.*)\))?$`)
	newSettingsFlags(new(pflag.FlagSet)).flags.VisitAll(func(f *pflag.Flag) {
		m := withDefault.FindStringSubmatch(f.Usage)
		table += generated.Row(generated.Code(f.Name), m[1], m[2])
	})
	generated.Block(t, "docs/reference/settings.md", "backups", table)
}
