package main

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/keyrange"
)

func (a *app) putCommand() *cobra.Command {
	return a.serverCommand(&cobra.Command{
		Use:   "put KEY VALUE",
		Short: "Write a key; with - as the value, read it from standard input",
		Args:  wantArgs(2, 2),
	}, func(ctx context.Context, s *session, args []string) error {
		if args[0] == "" {
			return exit.Usagef("the key is empty")
		}
		value := []byte(args[1])
		if args[1] == "-" {
			var err error
			if value, err = io.ReadAll(a.in); err != nil {
				return fmt.Errorf("read the value from standard input: %w", err)
			}
		}
		// The time spent reading the value does not count towards --timeout.
		ctx, cancel := s.Timeout(context.WithoutCancel(ctx))
		defer cancel()
		conn, err := s.Dial(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		resp, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(args[0]), Value: value})
		if err != nil {
			return client.WriteError(err)
		}
		revision := resp.GetHeader().GetRevision()
		return s.print(map[string]int64{"revision": revision}, func(w io.Writer) {
			fmt.Fprintf(w, "written at revision %d\n", revision)
		})
	})
}

func (a *app) delCommand() *cobra.Command {
	var prefix bool
	cmd := a.serverCommand(&cobra.Command{
		Use:   "del KEY",
		Short: "Delete a key, or with --prefix all keys that begin with KEY",
		Args:  wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		if args[0] == "" {
			return exit.Usagef("the key is empty")
		}
		req := &pb.DeleteRangeRequest{Key: []byte(args[0])}
		if prefix {
			req.RangeEnd = keyrange.Prefix(req.Key).End()
		}
		conn, err := s.Dial(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		resp, err := pb.NewKVClient(conn).DeleteRange(ctx, req)
		if err != nil {
			return client.WriteError(err)
		}
		return s.print(map[string]int64{"revision": resp.GetHeader().GetRevision(), "deleted": resp.GetDeleted()}, func(w io.Writer) {
			fmt.Fprintf(w, "%d deleted\n", resp.GetDeleted())
		})
	})
	cmd.Flags().BoolVar(&prefix, "prefix", false, "delete all keys that begin with KEY")
	return cmd
}

// getAnswer is the JSON output of get.
type getAnswer struct {
	Revision int64      `json:"revision"` // of the store at the time of the read
	Count    int64      `json:"count"`    // number of matching keys, including those beyond --limit
	More     bool       `json:"more"`
	KVs      []keyValue `json:"kvs"`
}

// keyValue is a key with its value. A key or value that is not valid UTF-8 is in the
// base64 field instead.
type keyValue struct {
	Key            string `json:"key"`
	KeyBytes       []byte `json:"key_base64,omitempty"`
	Value          string `json:"value"`
	ValueBytes     []byte `json:"value_base64,omitempty"`
	CreateRevision int64  `json:"create_revision"`
	ModRevision    int64  `json:"mod_revision"`
	Version        int64  `json:"version"`
	Lease          int64  `json:"lease,omitempty"`
}

func (a *app) getCommand() *cobra.Command {
	var prefix bool
	req := &pb.RangeRequest{}
	cmd := a.serverCommand(&cobra.Command{
		Use:   "get KEY",
		Short: "Read a key, or with --prefix all keys that begin with KEY",
		Args:  wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		req.Key = []byte(args[0])
		switch {
		case req.Revision < 0 || req.Limit < 0:
			return exit.Usagef("--rev and --limit can't be negative")
		case prefix:
			req.RangeEnd = keyrange.Prefix(req.Key).End()
			if args[0] == "" {
				req.Key = []byte{0}
			}
		case args[0] == "":
			return exit.Usagef("the key is empty; to read all keys, add --prefix")
		}
		conn, err := s.Dial(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		resp, err := pb.NewKVClient(conn).Range(ctx, req)
		if err != nil {
			return client.ReadError(err)
		}
		return s.print(newGetAnswer(resp), func(w io.Writer) { a.printKeys(w, resp) })
	})
	cmd.Flags().BoolVar(&prefix, "prefix", false, "read all keys that begin with KEY")
	cmd.Flags().Int64Var(&req.Revision, "rev", 0, "read the keys as they were at this revision (default: the newest)")
	cmd.Flags().Int64Var(&req.Limit, "limit", 0, "maximum number of keys to read (default: all)")
	cmd.Flags().BoolVar(&req.Serializable, "serializable", false, "read from this member alone; faster, but the data may be outdated")
	return cmd
}

func newGetAnswer(resp *pb.RangeResponse) getAnswer {
	out := getAnswer{Revision: resp.GetHeader().GetRevision(), Count: resp.GetCount(), More: resp.GetMore(), KVs: []keyValue{}}
	textOrBytes := func(b []byte) (string, []byte) {
		if utf8.Valid(b) {
			return string(b), nil
		}
		return "", b
	}
	for _, p := range resp.GetKvs() {
		kv := keyValue{CreateRevision: p.GetCreateRevision(), ModRevision: p.GetModRevision(), Version: p.GetVersion(), Lease: p.GetLease()}
		kv.Key, kv.KeyBytes = textOrBytes(p.GetKey())
		kv.Value, kv.ValueBytes = textOrBytes(p.GetValue())
		out.KVs = append(out.KVs, kv)
	}
	return out
}

func (a *app) printKeys(w io.Writer, resp *pb.RangeResponse) {
	if len(resp.GetKvs()) == 0 {
		fmt.Fprintln(a.err, "no such key")
		return
	}
	var rows [][]string
	for _, kv := range resp.GetKvs() {
		rows = append(rows, []string{cell(kv.GetKey()), cell(kv.GetValue()), fmt.Sprint(kv.GetModRevision()), fmt.Sprint(kv.GetVersion())})
	}
	table(w, []string{"KEY", "VALUE", "#REVISION", "#VERSION"}, rows)
	if resp.GetMore() {
		fmt.Fprintf(a.err, "%d of %d keys shown\n", len(rows), resp.GetCount())
	}
}

// cell returns the text of a table's cell. It is quoted if it is not one line of
// printable characters.
func cell(b []byte) string {
	s := string(b)
	if !utf8.Valid(b) || strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(s)
	}
	return s
}
