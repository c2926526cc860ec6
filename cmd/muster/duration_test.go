package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func TestEveryDurationFlagAcceptsDays(t *testing.T) {
	for commands := []*cobra.Command{new(app).rootCommand()}; len(commands) > 0; commands = commands[1:] {
		cmd := commands[0]
		commands = append(commands, cmd.Commands()...)
		if strings.Contains(cmd.Flags().FlagUsages(), "(default 0s)") {
			t.Errorf("the help of %s shows a default of zero", cmd.CommandPath())
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() != "duration" {
				return
			}
			if err := f.Value.Set("7d"); err != nil || f.Value.String() != "168h0m0s" && f.Value.String() != "7d" {
				t.Errorf("%s --%s 7d: got %s, %v", cmd.CommandPath(), f.Name, f.Value, err)
			}
		})
	}
}
