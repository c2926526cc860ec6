package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/testkit/generated"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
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
	generated.Block(t, page, "commands", commandList(root, common))

	serve, _, err := root.Find([]string{"serve"})
	if err != nil {
		t.Fatal(err)
	}
	generated.Block(t, page, "serve", serveSections(t, serve.LocalFlags()))
}

// noEffect is the help of a flag that exists only so that command lines for etcd's tools work.
const noEffect = "has no effect"

// helpLine matches the title of a topic in the help of `muster serve`, or the name of a flag.
var helpLine = regexp.MustCompile(`(?m)^(\w.*?)(?: \(docs/.*\))?:$|^ {6}--([-a-z0-9]+)`)

// serveSections describes each flag of `muster serve` once, in the order of its help: the common flags, and then the
// others by topic. The Helm chart's list of flags is generated from these sections.
func serveSections(t *testing.T, flags *pflag.FlagSet) string {
	t.Helper()
	var help strings.Builder
	for _, all := range []bool{false, true} {
		if err := serveflags.PrintUsage(&help, "", all); err != nil {
			t.Fatal(err)
		}
	}
	var text, heading string // heading is written before the topic's first flag
	listed := map[string]bool{}
	add := func(f *pflag.Flag) {
		if !listed[f.Name] {
			text += heading + flagItem(f)
			heading, listed[f.Name] = "", true
		}
	}
	for _, m := range helpLine.FindAllStringSubmatch(help.String(), -1) {
		if title, name := m[1], m[2]; title != "" {
			heading = "\n### " + title + "\n\n"
		} else {
			add(flags.Lookup(name))
		}
	}
	heading = "\n### Other flags\n\n"
	flags.VisitAll(add)
	return text
}

// commandList lists all commands and their subcommands, in the groups of `muster --help`.
func commandList(root *cobra.Command, common *pflag.FlagSet) string {
	items := map[string]string{} // by the ID of the group
	for _, top := range root.Commands() {
		if top.DisableFlagParsing { // the page links to the list of etcd's flags
			continue
		}
		items[top.GroupID] += generated.Wrap("- ", "  ", commandItem(top, common))
		for _, sub := range commandTree(top)[1:] {
			items[top.GroupID] += generated.Wrap("  - ", "    ", commandItem(sub, common))
		}
	}
	var text string
	for _, group := range root.Groups() {
		text += "\n### " + strings.TrimSuffix(group.Title, ":") + "\n\n" + items[group.ID]
	}
	if items[""] != "" {
		text += "\n### Other commands\n\n" + items[""]
	}
	return text
}

// commandItem says what a command does. Of its own flags, it names only those that its help omits.
func commandItem(cmd *cobra.Command, common *pflag.FlagSet) string {
	var hidden []string
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden && common.Lookup(f.Name) == nil && !strings.HasPrefix(f.Usage, noEffect) {
			hidden = append(hidden, "--"+f.Name)
		}
	})
	usage := strings.TrimPrefix(cmd.Parent().CommandPath()+" "+cmd.Use, "muster ")
	return generated.Code(usage) + ": " + cmd.Short + ". " + flagNames("It also takes", hidden)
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
