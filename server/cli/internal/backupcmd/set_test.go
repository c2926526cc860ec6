package backupcmd

import (
	"regexp"
	"testing"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/testkit/generated"
)

func TestListOfSettingsIsGenerated(t *testing.T) {
	var names []string
	newSettingsFlags(new(pflag.FlagSet)).flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	list := "The settings are " + generated.Code(names...) + ".\n"
	list = regexp.MustCompile(`(.{1,100})[ \n]`).ReplaceAllString(list, "$1\n")
	generated.Block(t, "docs/reference/settings.md", "backups", list)
}
