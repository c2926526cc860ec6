package clustercmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/service/space"
)

// Du returns the command `muster du`.
func Du(p *cmdline.Process) *cobra.Command {
	var limit int
	cmd := client.ServerCommand(p, &cobra.Command{
		Use:   "du [PREFIX]",
		Short: "Show which keys take the most space",
		Long: `Show the number and the size of the keys with a prefix, grouped up to the next slash. The largest
group comes first. Sizes are those of keys and values before compression. The history consists of
the old versions and the deletions that are not compacted yet.

PREFIX may be a name as this command prints it, with escapes such as \xff.`,
		Example: "  muster du /registry/",
	}, func(ctx context.Context, s *client.Session, args []string) error {
		if limit < 0 || limit > space.MaxChildren {
			return cmdline.Usagef("--limit %d: want a number from 0 to %d", limit, space.MaxChildren)
		}
		prefix, err := prefixOf(ctx, s, args)
		if err != nil {
			return err
		}
		u, err := clientOf(s).Usage(ctx, prefix, limit)
		if err != nil {
			return err
		}
		return s.Print(u, func(w io.Writer) { printUsage(w, u) })
	})
	cmd.Flags().IntVar(&limit, "limit", space.DefaultChildren, "how many prefixes and keys to list; the rest are added up")
	timeout := cmd.Flag("timeout")
	timeout.DefValue = "1m"                 // the member reads every key
	_ = timeout.Value.Set(timeout.DefValue) // the value is valid
	return cmd
}

func clientOf(s *client.Session) space.QuotaClient { return space.QuotaClient{Admin: &s.Client.Client} }

// prefixOf returns the key prefix in the optional argument. An argument such as `CORP\tom` is ambiguous: \t may be an
// escaped tab, or two literal characters. prefixOf picks the reading for which the cluster has a
// quota or keys.
func prefixOf(ctx context.Context, s *client.Session, args []string) (string, error) {
	if len(args) == 0 {
		return "", nil
	}
	literal, parsed := args[0], cmdline.ParsePrefix(args[0])
	if parsed == literal {
		return literal, nil
	}
	list, err := clientOf(s).Quotas(ctx)
	if err != nil {
		return "", err
	}
	for _, prefix := range []string{parsed, literal} {
		if slices.ContainsFunc(list.Quotas, func(q space.Quota) bool { return string(q.Raw) == prefix }) {
			return prefix, nil
		}
		if u, err := clientOf(s).Usage(ctx, prefix, 0); err != nil || u.Total != (kv.Usage{}) {
			return prefix, err
		}
	}
	if strings.HasPrefix(literal, `"`) || strings.Contains(literal, `\x`) {
		return parsed, nil
	}
	return literal, nil
}

func printUsage(w io.Writer, u space.Usage) {
	var rows [][]string
	add := func(u kv.Usage, name string) {
		rows = append(rows, []string{
			fmt.Sprint(u.Keys), units.Bytes(u.Bytes),
			fmt.Sprint(u.HistoryVersions), units.Bytes(u.HistoryBytes), name,
		})
	}
	for _, c := range u.Children {
		add(c.Usage, cmdline.FormatPrefix(string(c.Raw)))
	}
	if u.OtherChildren > 0 {
		add(u.Others, fmt.Sprintf("(%d more)", u.OtherChildren))
	}
	add(u.Total, "(total)")
	cmdline.Table(w, []string{"KEYS", "SIZE", "OLD VERSIONS", "HISTORY", "NAME"}, rows)
}
