package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

// PutResult is the JSON output of put.
type PutResult struct {
	Revision int64     `json:"revision"`
	Lease    int64     `json:"lease,omitempty"` // ID of the lease that was granted for --ttl
	Previous *keyValue `json:"prev_kv,omitempty"`
}

// Put returns the command `muster put`.
func Put(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "put KEY VALUE",
		Short: "Write a key; without a value, or with -, read it from standard input",
		Example: `  muster put config < config.json
  muster put session/ann active --ttl 30
  muster put offset -- -1`,
		Args: cmdline.Args(1, 2),
	}
	request := putFlags(cmd.Flags())
	ttl := config.TTL(cmd.Flags(), "ttl", 0, "delete the key after this time, such as 90 (seconds) or 1h, by means of a new lease")
	return client.APICommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		req, err := request(args)
		if err != nil {
			return err
		}
		if *ttl != 0 && (req.Lease != 0 || req.IgnoreLease) {
			return cmdline.Usagef("--ttl can't be used with --lease or --ignore-lease")
		}
		omitted := len(args) == 1 && !req.IgnoreValue
		if omitted && !cmdline.IsTerminal(p.In) || len(args) == 2 && args[1] == "-" {
			if req.Value, err = io.ReadAll(p.Input(etcdflags.MaxRequestBytes)); err != nil {
				return fmt.Errorf("read the value from standard input: %w", err)
			}
		}
		if omitted && len(req.Value) == 0 {
			return cmdline.Usagef("the value is neither an argument nor on standard input; the usage is: %s", cmd.UseLine())
		}
		return put(ctx, s, req, *ttl)
	})
}

// put writes a key and prints the response. Unless ttl is 0, it grants a lease of that many seconds for the key.
func put(ctx context.Context, s *client.Session, req *pb.PutRequest, ttl int64) error {
	var granted *pb.LeaseGrantResponse
	leases := pb.NewLeaseClient(s.Etcd)
	if ttl > 0 {
		var err error
		if granted, err = leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl}); err != nil {
			return client.Cause(err) // the key was not written, and a lease without keys expires
		}
		req.Lease = granted.GetID()
	}
	resp, err := pb.NewKVClient(s.Etcd).Put(ctx, req)
	if err != nil {
		if granted != nil && cmdline.ExitCodeOf(err) == cmdline.ExitFailed && !client.Temporary(err) {
			_, _ = leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: req.Lease}) // or else the lease expires
		}
		return err
	}
	v := putViews(s, resp, granted.GetID())
	if s.Style == client.OwnStyle {
		v.Text = func(w io.Writer) {
			fmt.Fprintf(w, "written at revision %d", resp.GetHeader().GetRevision())
			if granted != nil {
				fmt.Fprintf(w, ", with lease %016x of %d s", granted.GetID(), granted.GetTTL())
			}
			fmt.Fprintln(w)
			s.WriteKeys(w, "", resp.GetPrevKv())
		}
	}
	return s.PrintResponse(resp, v)
}

// putViews returns the output formats for a put response. The text format matches etcdctl's.
func putViews(s *client.Session, resp *pb.PutResponse, lease int64) client.Views {
	previous := func(w io.Writer) { s.WriteKeys(w, "Prev", resp.GetPrevKv()) }
	return client.Views{
		Text:    func(w io.Writer) { fmt.Fprintln(w, "OK"); previous(w) },
		Fields:  previous,
		OwnJSON: PutResult{resp.GetHeader().GetRevision(), lease, newKeyValue(resp.GetPrevKv())},
	}
}

// DelResult is the JSON output of del.
type DelResult struct {
	Deleted  int64      `json:"deleted"`
	Revision int64      `json:"revision"`
	Previous []keyValue `json:"prev_kvs,omitempty"`
}

// rangeWarningTime is how long del pauses before deleting a range, so that the user can interrupt it, as in etcdctl.
const rangeWarningTime = 2 * time.Second

// Del returns the command `muster del`.
func Del(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "del KEY [END]",
		Short: "Delete a key, the keys from KEY up to END, or with --prefix all that begin with KEY",
	}
	request := delFlags(cmd.Flags())
	return client.APICommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		req, err := request(args)
		if err != nil {
			return err
		}
		if confirmed, _ := cmd.Flags().GetBool("range"); len(args) == 2 && !confirmed { // the user may mean two keys
			fmt.Fprintf(p.Err, "warning: all keys from %q up to %q will be deleted in %v; --range skips this wait\n",
				args[0], args[1], rangeWarningTime)
			if err := wait.Sleep(ctx, rangeWarningTime); err != nil {
				return err
			}
		}
		resp, err := pb.NewKVClient(s.Etcd).DeleteRange(ctx, req)
		if err != nil {
			return err
		}
		s.Unchanged = resp.GetDeleted() == 0
		v := delViews(s, resp)
		if s.Style == client.OwnStyle {
			v.Text = func(w io.Writer) {
				fmt.Fprintf(w, "%d deleted\n", resp.GetDeleted())
				s.WriteKeys(w, "", resp.GetPrevKvs()...)
			}
		}
		return s.PrintResponse(resp, v)
	})
}

// delViews returns the ways to print the response to a delete. The text is that of etcdctl.
func delViews(s *client.Session, resp *pb.DeleteRangeResponse) client.Views {
	previous := func(w io.Writer) { s.WriteKeys(w, "Prev", resp.GetPrevKvs()...) }
	return client.Views{
		Text:    func(w io.Writer) { fmt.Fprintln(w, resp.GetDeleted()); previous(w) },
		Fields:  func(w io.Writer) { client.WriteField(w, "Deleted", resp.GetDeleted()); previous(w) },
		OwnJSON: DelResult{resp.GetDeleted(), resp.GetHeader().GetRevision(), newKeyValues(resp.GetPrevKvs())},
	}
}

// Get returns the command `muster get`.
func Get(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "get KEY [END]",
		Short: "Read a key, the keys from KEY up to END, or with --prefix all that begin with KEY",
		Example: `  muster get app/ --prefix --keys-only
  muster get config --raw > config.json`,
	}
	request := getFlags(cmd.Flags())
	valuesOnly := cmd.Flags().Bool("print-value-only", false, "print only the values, without escapes, each followed by a newline")
	raw := cmd.Flags().Bool("raw", false, "print exactly the bytes of one value; fail if the key doesn't exist")
	return client.APICommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		req, err := request(args)
		switch {
		case err != nil:
			return err
		case (*valuesOnly || *raw) && (req.KeysOnly || req.CountOnly || s.JSON() || s.Style != client.OwnStyle && s.Style != client.SimpleStyle):
			return cmdline.Usagef("--print-value-only and --raw can't be used with --keys-only, --count-only or another format")
		case *raw && len(req.RangeEnd) > 0:
			return cmdline.Usagef("--raw prints the value of one key; for a range, use --print-value-only")
		case *raw:
			return s.Etcd.Range(ctx, req, func(resp *pb.RangeResponse, _ bool) error {
				if len(resp.GetKvs()) == 0 {
					return errors.New("no such key")
				}
				_, err := s.Write(resp.GetKvs()[0].GetValue())
				return err
			})
		}
		list := &keyList{Session: s, notes: p.Err, keysOnly: req.KeysOnly, countOnly: req.CountOnly, valuesOnly: *valuesOnly}
		return s.Etcd.Range(ctx, req, list.add)
	})
}
