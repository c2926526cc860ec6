package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

// watchEvent is a line of the JSON output of watch.
type watchEvent struct {
	Type     string    `json:"type"` // PUT or DELETE
	KV       *keyValue `json:"kv"`
	Previous *keyValue `json:"prev_kv,omitempty"`
}

// watchJSON is a line of the output of watch with -w json, which has all fields of etcdctl.
type watchJSON struct {
	Header            *pb.ResponseHeader
	Events            []*mvccpb.Event
	CompactRevision   int64
	Canceled, Created bool
	CancelReason      string
}

func (a *app) watchCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "watch KEY [END] [-- COMMAND [ARGUMENT...]]",
		Short: "Print the changes of a key or a range until interrupted",
		Long: `Print the changes of a key or a range until interrupted: PUT or DELETE, the key and the value,
each on a line. If its member fails, the watch continues on another endpoint, and neither misses
nor repeats a change.

COMMAND runs after each change, with the variables ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY,
ETCD_WATCH_VALUE and ETCD_WATCH_REVISION. The watch ends if it fails.`,
	}
	req, keys := &pb.WatchCreateRequest{}, newRangeFlags(cmd.Flags(), "watch")
	cmd.Flags().Int64Var(&req.StartRevision, "rev", 0, "begin with the changes of this revision (default: the next one)")
	cmd.Flags().BoolVar(&req.PrevKv, "prev-kv", false, "print the previous key and value before each change")
	cmd.Flags().BoolVar(&req.ProgressNotify, "progress-notify", false, "print the revision from time to time while nothing changes")
	return a.apiCommand(cmd, func(ctx context.Context, s *session, args []string) (err error) {
		var command []string
		if dash := cmd.ArgsLenAtDash(); dash == len(args) {
			return exit.Usagef("the command after -- is missing")
		} else if dash >= 0 {
			args, command = args[:dash], args[dash:]
		}
		if key := a.env["ETCDCTL_WATCH_KEY"]; len(args) == 0 && key != "" {
			if args = []string{key}; a.env["ETCDCTL_WATCH_RANGE_END"] != "" {
				args = append(args, a.env["ETCDCTL_WATCH_RANGE_END"])
			}
		}
		if err := wantArgs(1, 2)(cmd, args); err != nil {
			return exit.Usagef("%w", err)
		}
		if req.StartRevision < 0 {
			return exit.Usagef("--rev can't be negative")
		}
		if req.Key, req.RangeEnd, err = keys.parse(args); err != nil {
			return err
		}
		return s.etcd.Watch(ctx, req, func(resp *pb.WatchResponse) error {
			if err := s.printEvents(resp); err != nil || command == nil {
				return err
			}
			for _, e := range resp.GetEvents() {
				if err := a.runForEvent(command, e); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

func (s *session) printEvents(resp *pb.WatchResponse) error {
	if s.json() && s.style == ownStyle {
		for _, e := range resp.GetEvents() {
			line := compactJSON(watchEvent{e.GetType().String(), newKeyValue(e.GetKv()), newKeyValue(e.GetPrevKv())})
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
			if s.style == fieldsStyle {
				writeField(w, "Type", e.GetType())
			} else {
				fmt.Fprintln(w, e.GetType())
			}
			s.writeKeys(w, "Prev", e.GetPrevKv())
			s.writeKeys(w, "", e.GetKv())
		}
	}
	return s.printResponse(resp, views{text: write, fields: write, etcdJSON: watchJSON{Header: resp.Header, Events: resp.Events}})
}

// runForEvent runs a command with the variables that describe an event. They are quoted as by etcdctl.
func (a *app) runForEvent(command []string, e *mvccpb.Event) error {
	c := a.subprocess(command,
		fmt.Sprintf("ETCD_WATCH_REVISION=%d", e.GetKv().GetModRevision()),
		fmt.Sprintf("ETCD_WATCH_EVENT_TYPE=%q", e.GetType()),
		fmt.Sprintf("ETCD_WATCH_KEY=%q", e.GetKv().GetKey()),
		fmt.Sprintf("ETCD_WATCH_VALUE=%q", e.GetKv().GetValue()))
	if err := c.Run(); err != nil {
		return fmt.Errorf("run %s: %w", command[0], err)
	}
	return nil
}

// subprocess returns a command with this program's output, no input, and additional variables.
func (a *app) subprocess(command []string, env ...string) *exec.Cmd {
	c := exec.Command(command[0], command[1:]...)
	c.Stdout, c.Stderr, c.Env = unchecked(a.out), a.err, append(os.Environ(), env...)
	return c
}
