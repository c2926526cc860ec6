package backupcmd

import (
	"testing"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/testkit/generated"
)

func TestListOfSettingsIsGenerated(t *testing.T) {
	var names []string
	newSettingsFlags(new(pflag.FlagSet)).flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	list := generated.Wrap("", "", "The settings are "+generated.Code(names...)+".")
	generated.Block(t, "docs/reference/settings.md", "backups", list)
}
