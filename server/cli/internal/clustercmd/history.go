package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/clientport/console"
)

// previewLength is how many characters of each value the table of a key's history shows.
const previewLength = 80

// history is the output of `muster history`.
type history struct {
	Versions  []*keyVersion `json:"versions"`                   // newest first
	Next      int64         `json:"next_revision,omitempty"`    // the --rev that continues a list beyond --limit
	Compacted int64         `json:"compact_revision,omitempty"` // set if the list ends at a compaction
}

type keyVersion struct {
	Change string `json:"change"` // created, changed or deleted
	*keyValue
	Diff *string `json:"diff,omitempty"` // nil without --diff, or if the previous version was compacted

	size, preview string
}

// History returns the command `muster history`.
func History(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "history KEY",
		Short: "List the versions of a key, or show what each has changed",
		Long: `List the versions and deletions of a key, newest first, back to the last compaction.
The table shortens long values; --output json has them in full.
` + "`muster backup log` finds older changes in the backups.",
	}
	diff := cmd.Flags().Bool("diff", false, "show how each version differs from the previous one")
	limit := cmd.Flags().Int("limit", 100, "maximum number of versions; 0 for all")
	rev := cmd.Flags().Int64("rev", 0, "omit the changes after this revision")
	return client.APICommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		switch {
		case args[0] == "":
			return cmdline.Usagef("the key is empty")
		case *limit < 0 || *rev < 0:
			return cmdline.Usagef("--rev and --limit can't be negative")
		}
		var h history
		var newer []byte // the value of the last of h.Versions
		for kv, err := range console.Changes(lastChange(ctx, s.Etcd, &h.Compacted), []byte(args[0]), *rev) {
			if err != nil {
				return err
			}
			n := len(h.Versions)
			if *diff && n > 0 && h.Versions[n-1].Diff == nil {
				h.Versions[n-1].Diff = new(console.Diff(kv.Value, newer))
			}
			if n > 0 && n == *limit {
				h.Next, h.Compacted = h.Versions[n-1].ModRevision-1, 0
				break
			}
			h.Versions, newer = append(h.Versions, newKeyVersion(s, kv)), kv.Value
			if *diff && kv.Version == 1 {
				h.Versions[n].Diff = new(console.Diff(nil, kv.Value))
			}
		}
		switch {
		case len(h.Versions) > 0:
			return s.Print(h, func(w io.Writer) { h.print(w, *diff) })
		case h.Compacted > 0:
			return fmt.Errorf("found no version of key %q; the history before revision %d was compacted", args[0], h.Compacted)
		}
		return fmt.Errorf("found no version of key %q", args[0])
	})
}

// lastChange returns a function that walks the changes of one key from newest to oldest, using only etcd's API, which
// every member serves. If it reaches compacted history, it stores the compaction revision in *compacted.
func lastChange(ctx context.Context, conn *client.Conn, compacted *int64) console.LastChange {
	var deletions []*mvccpb.KeyValue
	return func(key []byte, rev int64) (*mvccpb.KeyValue, error) {
		resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: key, Revision: rev})
		switch {
		case err != nil && !errors.Is(err, rpctypes.ErrGRPCCompacted):
			return nil, err
		case len(resp.GetKvs()) > 0:
			return resp.Kvs[0], nil
		case rev == 0:
			rev = resp.GetHeader().GetRevision()
		}
		// Use a watch, the only request that reports when a key was deleted and what the compaction revision is.
		if deletions == nil || err != nil {
			if deletions, *compacted, err = conn.Deletions(ctx, key, rev); err != nil {
				return nil, err
			}
		}
		for _, deletion := range slices.Backward(deletions) {
			if deletion.ModRevision <= rev {
				return deletion, nil
			}
		}
		return nil, nil
	}
}

func newKeyVersion(s *client.Session, kv *mvccpb.KeyValue) *keyVersion {
	v := &keyVersion{
		Change:   []string{"deleted", "created", "changed"}[min(kv.Version, 2)],
		keyValue: newKeyValue(kv),
		size:     units.Bytes(int64(len(kv.Value))),
	}
	start := fmt.Appendf(nil, "%.*s", previewLength, kv.Value)
	if v.preview = s.Text(start); len(start) < len(kv.Value) {
		v.preview += "..."
	}
	if !s.JSON() {
		v.Value, v.ValueBytes = "", nil // saves memory
	}
	return v
}

func (h history) print(w io.Writer, diff bool) {
	var rows [][]string
	for i, v := range h.Versions {
		row := []string{fmt.Sprint(v.ModRevision), v.Change}
		if v.Version > 0 {
			row = append(row, fmt.Sprint(v.Version), v.size, v.preview)
		}
		if rows = append(rows, row); !diff {
			continue
		}
		if i > 0 {
			fmt.Fprintln(w)
		}
		text := strings.TrimPrefix(v.preview+"\nThe previous version was compacted.\n", "\n")
		if v.Diff != nil {
			text = *v.Diff
		}
		if text == "" && v.Version > 1 {
			text = "The value is the same.\n"
		}
		fmt.Fprintf(w, "revision %d: %s\n%s", v.ModRevision, v.Change, cmdline.EscapeLines(text, ""))
	}
	if !diff {
		cmdline.Table(w, []string{"REVISION", "CHANGE", "VERSION", "SIZE", "VALUE"}, rows)
	}
	if h.Next > 0 {
		fmt.Fprintf(w, "\nThere are older versions: continue with --rev %d, or list all with --limit 0.\n", h.Next)
	} else if h.Compacted > 0 {
		fmt.Fprintf(w, "\nThe history before revision %d was compacted.\n", h.Compacted)
	}
}
