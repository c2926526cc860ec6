package cmdline

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// NoArgs refuses arguments.
var NoArgs = Args(0, 0)

// Args returns a validator that requires the number of positional arguments to be in
// the range [least, most].
func Args(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > most {
			return fmt.Errorf("unexpected argument %q; the usage is: %s", args[most], cmd.UseLine())
		}
		if len(args) < least {
			return fmt.Errorf("an argument is missing; the usage is: %s", cmd.UseLine())
		}
		return nil
	}
}

// ArgsOf returns a validator for the positional arguments of a usage line, such as "get KEY [END]". Each word after the
// command's name is one argument, up to the first flag. Brackets mark an optional argument. A repeated argument
// ("KEY...") counts as one, so such a command must set Args itself.
func ArgsOf(use string) cobra.PositionalArgs {
	use, _, _ = strings.Cut(strings.ReplaceAll(use, " [-", " -"), " -")
	most := strings.Count(use, " ")
	return Args(most-strings.Count(use, " ["), most)
}

// Group returns a command that only holds other commands.
func Group(name, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: name, Short: short}
	cmd.AddCommand(commands...)
	return cmd
}

// OfflineCommand sets up cmd to operate on a stopped member's data directory. It adds the --data-dir and --output
// flags, and installs the callback as the command's action.
func OfflineCommand(p *Process, cmd *cobra.Command, run func(ctx context.Context, dir string, out *Printer) error) *cobra.Command {
	cmd.Args = NoArgs
	dir := cmd.Flags().String("data-dir", "", "data directory of the stopped member")
	out := NewPrinter(p.Out, cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *dir == "" {
			return Usagef("--data-dir is missing: it names the data directory of the stopped member")
		}
		return run(cmd.Context(), *dir, out)
	}
	return cmd
}

// IgnoreFlags registers hidden flags that take a value and have no effect.
func IgnoreFlags(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		flags.String(name, "", "has no effect")
		flags.Lookup(name).Hidden = true
	}
}

// WhichCommand is the last line of the help text of commands that are easily confused with each other.
const WhichCommand = "docs/operate/failures/which-command.md tells backup, snapshot, restore, recover and migrate apart."

// BumpUsage describes the flag --bump-revision of the commands that restore or recover.
const BumpUsage = "number to add to the revision, which is then marked as compacted; 0 keeps the revisions " +
	"(default: jump above all that clients may have seen, if writes may be lost)"

// PreventsDowngrade ends a sentence of the help about a command or flag that raises the cluster version.
const PreventsDowngrade = "prevents a downgrade to 0.6.0 (docs/operate/upgrading.md)"
