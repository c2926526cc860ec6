package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/testkit/generated"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestFlagsPageIsGenerated(t *testing.T) {
	const page = "docs/reference/flags.md"
	// Some defaults depend on the machine.
	cgroup, own := cmdline.CgroupLimit, cmdline.ProcessLimit
	defer func() { cmdline.CgroupLimit, cmdline.ProcessLimit = cgroup, own }()
	cmdline.CgroupLimit = func() cmdline.MemoryLimit { return 0 }
	cmdline.ProcessLimit = cmdline.CgroupLimit

	p := new(cmdline.Process)
	common := client.Command(p, &cobra.Command{}, nil).Flags()
	table := generated.Header("flag", "variables", "meaning")
	var ignored []string
	common.VisitAll(func(f *pflag.Flag) {
		if f.Usage == noEffect {
			ignored = append(ignored, "--"+f.Name)
			return
		}
		table += generated.Row(flagSyntax(f), generated.Code(client.Variables(f.Name)...), flagMeaning(f))
	})
	generated.Block(t, page, "client", table+"\n"+flagNames("These flags of etcdctl have no effect:", ignored))

	root := rootCommand(p)
	root.InitDefaultCompletionCmd()
	var index, sections string
	for _, group := range root.Groups() {
		index += "- " + group.Title + "\n"
		for _, cmd := range root.Commands() {
			if cmd.GroupID == group.ID && !cmd.Hidden {
				index += fmt.Sprintf("  [`%s`](#muster-%[1]s)\n", cmd.Name())
			}
		}
	}
	// The page links to the list of etcd's flags, which cobra doesn't parse.
	commands := slices.DeleteFunc(commandTree(root)[1:], func(cmd *cobra.Command) bool { return cmd.DisableFlagParsing })
	shared := sharedFlags(t, commands, common)
	for _, cmd := range commands {
		sections += commandSection(cmd, common, shared)
	}
	var sharedItems string
	for _, name := range slices.Sorted(maps.Keys(shared)) {
		sharedItems += shared[name]
	}
	generated.Block(t, page, "index", index)
	generated.Block(t, page, "shared", sharedItems)
	generated.Block(t, page, "commands", sections)
}

// noEffect is the help of a flag that exists only so that command lines for etcd's tools work.
const noEffect = "has no effect"

// sharedFlags returns the list items of the flags that are the same in several commands, by name.
func sharedFlags(t *testing.T, commands []*cobra.Command, common *pflag.FlagSet) map[string]string {
	t.Helper()
	shared, uses := map[string]string{}, map[string]int{}
	for _, cmd := range commands {
		for _, f := range ownFlags(cmd, common) {
			item := flagItem(f)
			if uses[item]++; uses[item] != 2 || f.Usage == noEffect {
				continue
			}
			if shared[f.Name] != "" {
				t.Errorf("the shared flag --%s has two meanings:\n%s%s", f.Name, shared[f.Name], item)
			}
			shared[f.Name] = item
		}
	}
	return shared
}

// isCommon reports whether the table of the clients' common flags describes f.
func isCommon(f *pflag.Flag, common *pflag.FlagSet) bool {
	c := common.Lookup(f.Name)
	return c != nil && flagMeaning(c) == flagMeaning(f)
}

// ownFlags returns the flags of a command that are not among the common flags of clients.
func ownFlags(cmd *cobra.Command, common *pflag.FlagSet) (own []*pflag.Flag) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !isCommon(f, common) {
			own = append(own, f)
		}
	})
	return own
}

// clientFlagsNote returns a sentence that says which common flags of clients the command takes, or "" if it takes all.
func clientFlagsNote(cmd *cobra.Command, common *pflag.FlagSet) string {
	var names []string
	all := true
	common.VisitAll(func(c *pflag.Flag) {
		if f := cmd.Flag(c.Name); f == nil {
			all = false
		} else if isCommon(f, common) {
			names = append(names, "--"+f.Name)
		}
	})
	if all || cmd.HasSubCommands() {
		return ""
	}
	return cmp.Or(flagNames("Client flags: only", names), "Client flags: none.\n")
}

// commandSection describes a command and its own flags. It only names the shared flags.
func commandSection(cmd *cobra.Command, common *pflag.FlagSet, shared map[string]string) string {
	usage := cmd.Parent().CommandPath() + " " + cmd.Use
	text := fmt.Sprintf("\n### %s\n\n%s.\n", cmd.CommandPath(), cmd.Short)
	if cmd.Parent().HasParent() {
		text = fmt.Sprintf("\n#### `%s`\n\n%s.\n", usage, cmd.Short)
	} else if usage != cmd.CommandPath() {
		text += "Usage: `" + usage + "`.\n"
	}
	if len(cmd.Aliases) > 0 {
		text += "Also named " + generated.Code(cmd.Aliases...) + ".\n"
	}
	text += clientFlagsNote(cmd, common)
	var items string
	var named, ignored []string
	for _, f := range ownFlags(cmd, common) {
		switch item := flagItem(f); {
		case f.Usage == noEffect:
			ignored = append(ignored, "--"+f.Name)
		case item == shared[f.Name] && cmd.Name() != "serve": // the Helm chart takes the flags of serve from its list
			named = append(named, "--"+f.Name)
		default:
			items += item
		}
	}
	text += flagNames("[Shared flags](#shared-flags):", named) + flagNames("Ignored flags:", ignored)
	if items == "" {
		return text
	}
	return text + "\n" + items
}

// flagNames returns a sentence that lists the names after the label, or "" if there are none.
func flagNames(label string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	return generated.Wrap("", "", label+" "+generated.Code(names...)+".")
}

// flagItem describes a flag as an item of a list. Many descriptions are too long for a table.
func flagItem(f *pflag.Flag) string {
	words := strings.Join(strings.Fields(strings.TrimSpace(flagSyntax(f))+": "+flagMeaning(f)), " ")
	return strings.ReplaceAll(generated.Wrap("- ", "  ", words), "\n  - ", "\n  \\- ")
}

func flagSyntax(f *pflag.Flag) string {
	value, _ := pflag.UnquoteUsage(f)
	short := strings.TrimSuffix("-"+f.Shorthand, "-")
	return generated.Code(short, "--"+f.Name) + " " + value
}

func flagMeaning(f *pflag.Flag) string {
	text := strings.NewReplacer("*", `\*`, "<", `\<`, "\n", "<br>").Replace(f.Usage)
	text = strings.ReplaceAll(text, cmdline.PreventsDowngrade, "[prevents a downgrade to 0.6.0](../operate/upgrading.md#what-prevents-a-downgrade)")
	if def := strings.Trim(f.DefValue, "[]"); def != "" && def != "0" && def != "false" {
		text += " (default " + generated.Code(def) + ")"
	}
	return text
}
