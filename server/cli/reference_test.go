package cli

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/testkit/generated"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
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
	common.VisitAll(func(f *pflag.Flag) {
		table += generated.Row(flagSyntax(f), generated.Code(client.Variables(f.Name)...), flagMeaning(f))
	})
	generated.Block(t, page, "client", table)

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
	for _, cmd := range commandTree(root)[1:] {
		if !cmd.DisableFlagParsing { // the page links to the list of etcd's flags
			sections += commandSection(cmd, common)
		}
	}
	generated.Block(t, page, "index", index)
	generated.Block(t, page, "commands", sections)
}

// commandSection describes a command, and those of its flags that are not among the common flags of clients.
func commandSection(cmd *cobra.Command, common *pflag.FlagSet) string {
	text := fmt.Sprintf("\n### %s\n\n%s.\n", cmd.CommandPath(), cmd.Short)
	if strings.Contains(cmd.Use, " ") {
		text += fmt.Sprintf("Usage: `%s %s`.\n", cmd.Parent().CommandPath(), cmd.Use)
	}
	if len(cmd.Aliases) > 0 {
		text += "Also named " + generated.Code(cmd.Aliases...) + ".\n"
	}
	isClient := true
	common.VisitAll(func(f *pflag.Flag) { isClient = isClient && cmd.Flag(f.Name) != nil })
	if isClient {
		text += "Takes the [client flags](#client-flags).\n"
	}
	var items string
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		switch shared := common.Lookup(f.Name); {
		case isClient && shared != nil && flagMeaning(shared) == flagMeaning(f):
		case cmd.Name() == "serve":
			variable, key := config.Variable(f.Name), f.Name
			switch f.Name {
			case "help-all", "etcd-flags":
				variable, key = "", ""
			case "config":
				key = ""
			}
			items += flagItem(f, generated.Code(variable, key))
		default:
			items += flagItem(f, "")
		}
	})
	if items == "" {
		return text
	}
	return text + "\n" + items
}

var wrappedLine = regexp.MustCompile(`(.{1,96})[ \n]`)

// flagItem describes a flag as an item of a list. Many descriptions are too long for a table.
func flagItem(f *pflag.Flag, otherNames string) string {
	head := strings.TrimSpace(flagSyntax(f))
	if otherNames != "" {
		head += " (" + otherNames + ")"
	}
	words := strings.Join(strings.Fields(head+": "+flagMeaning(f)), " ")
	lines := strings.TrimSpace(wrappedLine.ReplaceAllString(words+"\n", "$1\n  "))
	return "- " + strings.ReplaceAll(lines, "\n  - ", "\n  \\- ") + "\n"
}

func flagSyntax(f *pflag.Flag) string {
	value, _ := pflag.UnquoteUsage(f)
	short := strings.TrimSuffix("-"+f.Shorthand, "-")
	return generated.Code(short, "--"+f.Name) + " " + value
}

func flagMeaning(f *pflag.Flag) string {
	text := strings.NewReplacer("*", `\*`, "<", `\<`, "\n", "<br>").Replace(f.Usage)
	if def := strings.Trim(f.DefValue, "[]"); def != "" && def != "0" && def != "false" {
		text += " (default " + generated.Code(def) + ")"
	}
	return text
}
