package cli

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func manCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIRECTORY",
		Short:  "Write a manual page for each command",
		Hidden: true,
		Args:   cmdline.Args(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			return writeManPages(cmd.Root(), args[0])
		},
	}
}

// writeManPages writes the manual pages of cmd and its subcommands to dir.
func writeManPages(cmd *cobra.Command, dir string) error {
	var page strings.Builder
	name := manName(cmd)
	day, _, _ := strings.Cut(currentBuild().Date, "T")
	fmt.Fprintf(&page, ".TH %s 1 %q \"muster %s\"\n.nh\n.ad l\n", strings.ToUpper(name), day, muster.Version)
	fmt.Fprintf(&page, ".SH NAME\n%s \\- %s\n", name, roff(cmd.Short))
	switch {
	case cmd.HasSubCommands():
		fmt.Fprintf(&page, ".SH SYNOPSIS\n%s COMMAND [flags]\n", roff(cmd.CommandPath()))
	case cmd.Runnable():
		fmt.Fprintf(&page, ".SH SYNOPSIS\n%s\n", roff(cmd.UseLine()))
	}
	fmt.Fprintf(&page, ".SH DESCRIPTION\n%s\n", roff(cmp.Or(cmd.Long, cmd.Short+".")))
	if cmd.HasAvailableFlags() {
		page.WriteString(".SH OPTIONS\n")
		cmd.Flags().VisitAll(func(f *pflag.Flag) { page.WriteString(manOption(f)) })
	}
	if cmd.HasExample() {
		fmt.Fprintf(&page, ".SH EXAMPLES\n%s\n", roff(cmd.Example))
	}
	if cmd.HasSubCommands() {
		page.WriteString(".SH COMMANDS\n")
	}
	for _, sub := range cmd.Commands() {
		if sub.Hidden || sub.Name() == "help" {
			continue
		}
		fmt.Fprintf(&page, ".TP\n.BR %s (1)\n%s\n", roff(manName(sub)), roff(sub.Short))
		if err := writeManPages(sub, dir); err != nil {
			return err
		}
	}
	if cmd.HasParent() {
		fmt.Fprintf(&page, ".SH SEE ALSO\n.BR %s (1)\n", roff(manName(cmd.Parent())))
	}
	return os.WriteFile(filepath.Join(dir, name+".1"), []byte(page.String()), 0o644)
}

func manName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manOption returns the paragraph that describes a flag, or "" for a hidden flag.
func manOption(f *pflag.Flag) string {
	if f.Hidden {
		return ""
	}
	name := "--" + f.Name
	if f.Shorthand != "" {
		name = "-" + f.Shorthand + ", " + name
	}
	value, usage := pflag.UnquoteUsage(f)
	switch f.DefValue {
	case "", "0", "0s", "false", "[]":
	default:
		usage += " (default: " + f.DefValue + ")"
	}
	return fmt.Sprintf(".TP\n\\fB%s\\fR \\fI%s\\fR\n%s\n", roff(name), roff(value), roff(usage))
}

// roff escapes text for a manual page.
func roff(text string) string {
	escape := strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "\n.", "\n\\&.", "\t", "  ")
	return escape.Replace("\n" + text)[1:]
}
