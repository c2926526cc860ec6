package clustercmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// WatchEvent is a line of the JSON output of watch.
type WatchEvent struct {
	Type     string    `json:"type"` // PUT or DELETE
	KV       *keyValue `json:"kv"`
	Previous *keyValue `json:"prev_kv,omitempty"`
}

// watchJSON is one line of `watch -w json` output. It includes every field that etcdctl prints.
type watchJSON struct {
	Header            *pb.ResponseHeader
	Events            []*mvccpb.Event
	CompactRevision   int64
	Canceled, Created bool
	CancelReason      string
}

// Watch returns the command `muster watch`.
func Watch(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "watch KEY [END] [-- COMMAND [ARGUMENT...]]",
		Short: "Print the changes of a key or a range until interrupted",
		Long: `Print the changes of a key or a range until interrupted: PUT or DELETE, the key and the value,
each on a line. If its member fails, the watch continues on another endpoint, and neither misses
nor repeats a change.

COMMAND runs after each change, with the variables ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY,
ETCD_WATCH_VALUE and ETCD_WATCH_REVISION. The watch ends if it fails.`,
		Args: cobra.ArbitraryArgs, // checked below, because the environment may give the key
	}
	req, keys := &pb.WatchCreateRequest{}, cmdline.NewRangeFlags(cmd.Flags(), "watch")
	cmd.Flags().Int64Var(&req.StartRevision, "rev", 0, "begin with the changes of this revision (default: the next one)")
	cmd.Flags().BoolVar(&req.PrevKv, "prev-kv", false, "print the previous key and value before each change")
	cmd.Flags().BoolVar(&req.ProgressNotify, "progress-notify", false,
		"print the revision from time to time while nothing changes")
	return client.APICommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) (err error) {
		var command []string
		if dash := cmd.ArgsLenAtDash(); dash == len(args) {
			return cmdline.Usagef("the command after -- is missing")
		} else if dash >= 0 {
			args, command = args[:dash], args[dash:]
		}
		if key := p.Env["ETCDCTL_WATCH_KEY"]; len(args) == 0 && key != "" {
			if args = []string{key}; p.Env["ETCDCTL_WATCH_RANGE_END"] != "" {
				args = append(args, p.Env["ETCDCTL_WATCH_RANGE_END"])
			}
		}
		if err := cmdline.Args(1, 2)(cmd, args); err != nil {
			return cmdline.Usagef("%w", err)
		}
		if req.StartRevision < 0 {
			return cmdline.Usagef("--rev can't be negative")
		}
		if req.Key, req.RangeEnd, err = keys.Parse(args); err != nil {
			return err
		}
		return s.Etcd.Watch(ctx, req, func(resp *pb.WatchResponse) error {
			if err := printEvents(s, resp); err != nil || command == nil {
				return err
			}
			for _, e := range resp.GetEvents() {
				if err := runForEvent(p, command, e); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

func printEvents(s *client.Session, resp *pb.WatchResponse) error {
	if s.JSON() && s.Style == client.OwnStyle {
		for _, e := range resp.GetEvents() {
			line := cmdline.CompactJSON(WatchEvent{e.GetType().String(), newKeyValue(e.GetKv()), newKeyValue(e.GetPrevKv())})
			if _, err := fmt.Fprintf(s, "%s\n", line); err != nil {
				return err
			}
		}
		return nil
	}
	write := func(w io.Writer) {
		if len(resp.GetEvents()) == 0 {
			fmt.Fprintf(w, "progress notify: %d\n", resp.GetHeader().GetRevision())
		}
		for _, e := range resp.GetEvents() {
			if s.Style == client.FieldsStyle {
				client.WriteField(w, "Type", e.GetType())
			} else {
				fmt.Fprintln(w, e.GetType())
			}
			s.WriteKeys(w, "Prev", e.GetPrevKv())
			s.WriteKeys(w, "", e.GetKv())
		}
	}
	return s.PrintResponse(resp, client.Views{
		Text: write, Fields: write, EtcdJSON: watchJSON{Header: resp.Header, Events: resp.Events},
	})
}

// runForEvent runs a command with environment variables that describe a watch event, quoted as etcdctl quotes them.
func runForEvent(p *cmdline.Process, command []string, e *mvccpb.Event) error {
	c := p.Subprocess(command,
		fmt.Sprintf("ETCD_WATCH_REVISION=%d", e.GetKv().GetModRevision()),
		fmt.Sprintf("ETCD_WATCH_EVENT_TYPE=%q", e.GetType()),
		fmt.Sprintf("ETCD_WATCH_KEY=%q", e.GetKv().GetKey()),
		fmt.Sprintf("ETCD_WATCH_VALUE=%q", e.GetKv().GetValue()))
	if err := c.Run(); err != nil {
		return fmt.Errorf("run %s: %w", command[0], err)
	}
	return nil
}
