package serveflags

import (
	"fmt"
	"io"

	"github.com/spf13/pflag"
)

// common lists the flags that most clusters need, in the order that `muster serve --help` shows them.
var common = []string{
	"name", "data-dir",
	"single", "seeds", "join-only",
	"listen", "advertise", "peer-listen", "peer-advertise",
	"token-file", "tls-names", "listen-metrics", "backup-to", "backup-allow", "backup-encrypt-to",
	"auto-compaction-retention", "quota-backend-bytes", "config",
}

// helpWidth is the width of the help in characters.
const helpWidth = 110

// PrintUsage prints the common flags, or all flags by topic.
func PrintUsage(out io.Writer, usageLine string, all bool) error {
	flags := commonFlags
	if all {
		flags = flagsByTopic
	}
	_, err := fmt.Fprintf(out, "Usage:\n  %s\n%s", usageLine, flags())
	return err
}

func commonFlags() string {
	var all, shown pflag.FlagSet
	New(&all)
	for _, name := range common {
		shown.AddFlag(all.Lookup(name))
	}
	return "\nCommon flags:\n" + shown.FlagUsagesWrapped(helpWidth) + `
More help:
  muster serve --check ...           check these settings as a start would, but start and change nothing
  muster serve --help-all            all flags by topic: discovery, your own certificates, zones, ...
  muster serve --etcd-flags --help   run with etcd's flags, variables and configuration file
  muster help exit-codes             the exit codes
`
}

func flagsByTopic() (text string) {
	for _, g := range groups {
		var set pflag.FlagSet
		g.register(&Flags{}, &set)
		text += fmt.Sprintf("\n%s:\n%s", g.title, set.FlagUsagesWrapped(helpWidth))
	}
	return text
}
