package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/service/space"
)

// Quota returns the command `muster quota`.
func Quota(p *cmdline.Process) *cobra.Command {
	return cmdline.Group("quota", "Limit the number and the size of the keys with a prefix", setQuota(p), listQuotas(p), deleteQuota(p))
}

// decimal is an integer flag type that parses 010 as ten. Package pflag would parse it as octal.
var decimal = config.Kind[int64]{
	Name: "int",
	Parse: func(text string) (int64, error) {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return 0, errors.New("want a whole number, such as 1000000")
		}
		return n, nil
	},
}

func setQuota(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set PREFIX",
		Short: "Create or change the quota of a prefix",
		Long: `Create or change the quota of a prefix. The cluster then refuses writes that would grow the prefix
beyond a limit. Deletes always work. A limit that you leave out stays as it is.

The history doesn't count, so a client that rewrites its keys can still fill the store. Only a
compaction removes history: see --auto-compaction-retention of "muster serve".`,
		Example: "  muster quota set /registry/events/ --bytes 1GiB --keys 1000000",
	}
	var maxKeys, maxBytes int64
	decimal.Var(cmd.Flags(), &maxKeys, "keys", "maximum number of keys; 0 removes this limit")
	config.SizeVar(cmd.Flags(), &maxBytes, "bytes", 0, "maximum size of the keys and their current values; 0 removes this limit")
	return client.ServerCommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		var limits space.Limits
		if cmd.Flags().Changed("keys") {
			limits.Keys = &maxKeys
		}
		if cmd.Flags().Changed("bytes") {
			limits.Bytes = &maxBytes
		}
		if limits == (space.Limits{}) {
			return cmdline.Usagef("give --keys, --bytes or both")
		}
		if maxKeys < 0 || maxBytes < 0 {
			return cmdline.Usagef("a limit can't be negative")
		}
		prefix, old, err := findQuota(ctx, s, args)
		if err != nil {
			return err
		}
		done, err := clientOf(s).SetQuota(ctx, prefix, limits)
		same := old != nil && (limits.Keys == nil || maxKeys == old.MaxKeys) && (limits.Bytes == nil || maxBytes == old.MaxBytes)
		s.AlreadySo(err == nil && same, "%s", done.Done)
		return s.PrintDone(done, err)
	})
}

func deleteQuota(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{Use: "delete PREFIX", Short: "Delete the quota of a prefix; its keys stay"}
	return client.ServerCommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		prefix, old, err := findQuota(ctx, s, args)
		if err != nil {
			return err
		}
		done, err := clientOf(s).DeleteQuota(ctx, prefix)
		s.AlreadySo(old == nil && client.Refused(err, admin.CodeRefused), "the prefix %q has no quota", prefix)
		return s.PrintDone(done, err)
	})
}

// findQuota returns the prefix that args name, and its quota, which is nil if it has none.
func findQuota(ctx context.Context, s *client.Session, args []string) (prefix string, _ *space.Quota, err error) {
	if prefix, err = prefixOf(ctx, s, args); err != nil {
		return "", nil, err
	}
	list, err := clientOf(s).Quotas(ctx)
	if i := slices.IndexFunc(list.Quotas, func(q space.Quota) bool { return string(q.Raw) == prefix }); i >= 0 {
		return prefix, &list.Quotas[i], nil
	}
	return prefix, nil, err
}

func listQuotas(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the quotas, and how much of each is used"}
	return client.ServerCommand(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		list, err := clientOf(s).Quotas(ctx)
		if err != nil {
			return err
		}
		return s.Print(list, func(w io.Writer) { printQuotas(w, list.Quotas) })
	})
}

func printQuotas(w io.Writer, quotas []space.Quota) {
	if len(quotas) == 0 {
		fmt.Fprintln(w, "no prefix has a quota that applies to you")
		return
	}
	var rows [][]string
	for _, q := range quotas {
		keys, maxKeys, size, maxSize, used := "-", "-", "-", "-", "counting"
		if q.UsageHidden {
			used = "hidden"
		} else if !q.Counting {
			keys, size, used = fmt.Sprint(q.Keys), units.Bytes(q.Bytes), space.Percent(q.UsedRatio)
		}
		if q.MaxKeys > 0 {
			maxKeys = fmt.Sprint(q.MaxKeys)
		}
		if q.MaxBytes > 0 {
			maxSize = units.Bytes(q.MaxBytes)
		}
		rows = append(rows, []string{keys, maxKeys, size, maxSize, used, cmdline.FormatPrefix(string(q.Raw))})
	}
	cmdline.Table(w, []string{"KEYS", "MAX KEYS", "SIZE", "MAX SIZE", "USED", "PREFIX"}, rows)
}
