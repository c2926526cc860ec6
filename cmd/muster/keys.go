package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/wait"
)

// putAnswer is the JSON output of put.
type putAnswer struct {
	Revision int64     `json:"revision"`
	Lease    int64     `json:"lease,omitempty"` // ID of the lease that was granted for --ttl
	Previous *keyValue `json:"prev_kv,omitempty"`
}

func (a *app) putCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "put KEY VALUE",
		Short: "Write a key; without a value, or with -, read it from standard input",
		Example: `  muster put config < config.json
  muster put session/ann active --ttl 30
  muster put offset -- -1`,
		Args: wantArgs(1, 2),
	}
	request := putFlags(cmd.Flags())
	ttl := cmd.Flags().String("ttl", "", "delete the key after this many seconds, by means of a new lease")
	return a.apiCommand(cmd, func(ctx context.Context, s *session, args []string) error {
		req, err := request(args)
		if err != nil {
			return err
		}
		var seconds int64
		if cmd.Flags().Changed("ttl") {
			if req.Lease != 0 || req.IgnoreLease {
				return exit.Usagef("--ttl can't be used with --lease or --ignore-lease")
			}
			if seconds, err = parseTTL(*ttl); err != nil {
				return err
			}
		}
		omitted := len(args) == 1 && !req.IgnoreValue
		if omitted && !client.IsTerminal(a.in) || len(args) == 2 && args[1] == "-" {
			if req.Value, err = io.ReadAll(a.in); err != nil {
				return fmt.Errorf("read the value from standard input: %w", err)
			}
		}
		if omitted && len(req.Value) == 0 {
			return exit.Usagef("the value is neither an argument nor on standard input; the usage is: %s", cmd.UseLine())
		}
		return s.put(ctx, req, seconds)
	})
}

// put writes a key and prints the response. Unless ttl is 0, it grants a lease of that many seconds for the key.
func (s *session) put(ctx context.Context, req *pb.PutRequest, ttl int64) error {
	var granted *pb.LeaseGrantResponse
	leases := pb.NewLeaseClient(s.etcd)
	if ttl > 0 {
		var err error
		if granted, err = leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl}); err != nil {
			return client.Cause(err) // the key was not written, and a lease without keys expires
		}
		req.Lease = granted.GetID()
	}
	resp, err := pb.NewKVClient(s.etcd).Put(ctx, req)
	if err != nil {
		if granted != nil && exit.CodeOf(err) == exit.Failed && !client.Temporary(err) {
			_, _ = leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: req.Lease}) // or else the lease expires
		}
		return err
	}
	v := s.putViews(resp, granted.GetID())
	if s.style == ownStyle {
		v.text = func(w io.Writer) {
			fmt.Fprintf(w, "written at revision %d", resp.GetHeader().GetRevision())
			if granted != nil {
				fmt.Fprintf(w, ", with lease %016x of %d s", granted.GetID(), granted.GetTTL())
			}
			fmt.Fprintln(w)
			s.writeKeys(w, "", resp.GetPrevKv())
		}
	}
	return s.printResponse(resp, v)
}

// putViews returns the views of the response to a put. The text is that of etcdctl.
func (s *session) putViews(resp *pb.PutResponse, lease int64) views {
	previous := func(w io.Writer) { s.writeKeys(w, "Prev", resp.GetPrevKv()) }
	return views{
		text:    func(w io.Writer) { fmt.Fprintln(w, "OK"); previous(w) },
		fields:  previous,
		ownJSON: putAnswer{resp.GetHeader().GetRevision(), lease, newKeyValue(resp.GetPrevKv())},
	}
}

// delAnswer is the JSON output of del.
type delAnswer struct {
	Deleted  int64      `json:"deleted"`
	Revision int64      `json:"revision"`
	Previous []keyValue `json:"prev_kvs,omitempty"`
}

// rangeWarningTime is the time in which the user can interrupt the deletion of a range, as in etcdctl.
const rangeWarningTime = 2 * time.Second

func (a *app) delCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "del KEY [END]",
		Short: "Delete a key, the keys from KEY up to END, or with --prefix all that begin with KEY",
		Args:  wantArgs(1, 2),
	}
	request := delFlags(cmd.Flags())
	return a.apiCommand(cmd, func(ctx context.Context, s *session, args []string) error {
		req, err := request(args)
		if err != nil {
			return err
		}
		if confirmed, _ := cmd.Flags().GetBool("range"); len(args) == 2 && !confirmed { // the user may mean two keys
			fmt.Fprintf(a.err, "warning: all keys from %q up to %q will be deleted in %v; --range skips this wait\n",
				args[0], args[1], rangeWarningTime)
			if err := wait.Sleep(ctx, rangeWarningTime); err != nil {
				return err
			}
		}
		resp, err := pb.NewKVClient(s.etcd).DeleteRange(ctx, req)
		if err != nil {
			return err
		}
		v := s.delViews(resp)
		if s.style == ownStyle {
			v.text = func(w io.Writer) {
				fmt.Fprintf(w, "%d deleted\n", resp.GetDeleted())
				s.writeKeys(w, "", resp.GetPrevKvs()...)
			}
		}
		return s.printResponse(resp, v)
	})
}

// delViews returns the views of the response to a delete. The text is that of etcdctl.
func (s *session) delViews(resp *pb.DeleteRangeResponse) views {
	previous := func(w io.Writer) { s.writeKeys(w, "Prev", resp.GetPrevKvs()...) }
	return views{
		text:    func(w io.Writer) { fmt.Fprintln(w, resp.GetDeleted()); previous(w) },
		fields:  func(w io.Writer) { writeField(w, "Deleted", resp.GetDeleted()); previous(w) },
		ownJSON: delAnswer{resp.GetDeleted(), resp.GetHeader().GetRevision(), newKeyValues(resp.GetPrevKvs())},
	}
}

func (a *app) getCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "get KEY [END]",
		Short: "Read a key, the keys from KEY up to END, or with --prefix all that begin with KEY",
		Example: `  muster get app/ --prefix --keys-only
  muster get config --raw > config.json`,
		Args: wantArgs(1, 2),
	}
	request := getFlags(cmd.Flags())
	valuesOnly := cmd.Flags().Bool("print-value-only", false, "print only the values, without escapes, each followed by a newline")
	raw := cmd.Flags().Bool("raw", false, "print exactly the bytes of one value; fail if the key doesn't exist")
	return a.apiCommand(cmd, func(ctx context.Context, s *session, args []string) error {
		req, err := request(args)
		switch {
		case err != nil:
			return err
		case (*valuesOnly || *raw) && (req.KeysOnly || req.CountOnly || s.json() || s.style != ownStyle && s.style != simpleStyle):
			return exit.Usagef("--print-value-only and --raw can't be used with --keys-only, --count-only or another format")
		case *raw && len(req.RangeEnd) > 0:
			return exit.Usagef("--raw prints the value of one key; for a range, use --print-value-only")
		case *raw:
			return s.etcd.Range(ctx, req, func(resp *pb.RangeResponse, _ bool) error {
				if len(resp.GetKvs()) == 0 {
					return errors.New("no such key")
				}
				_, err := s.Write(resp.GetKvs()[0].GetValue())
				return err
			})
		}
		list := &keyList{session: s, notes: a.err, keysOnly: req.KeysOnly, countOnly: req.CountOnly, valuesOnly: *valuesOnly}
		return s.etcd.Range(ctx, req, list.add)
	})
}
