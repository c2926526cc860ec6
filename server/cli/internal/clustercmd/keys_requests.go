package clustercmd

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// This file turns flags and arguments into requests, for the commands and for the lines of a transaction.

// putFlags registers the flags of put, and returns a function that builds the request from KEY [VALUE].
func putFlags(flags *pflag.FlagSet) func(args []string) (*pb.PutRequest, error) {
	req := &pb.PutRequest{}
	lease := flags.String("lease", "", "ID of a lease, at whose end the key is deleted")
	flags.BoolVar(&req.PrevKv, "prev-kv", false, "print the previous value")
	flags.BoolVar(&req.IgnoreValue, "ignore-value", false, "keep the value of the key, which must exist")
	flags.BoolVar(&req.IgnoreLease, "ignore-lease", false, "keep the lease of the key, which must exist")
	return func(args []string) (_ *pb.PutRequest, err error) {
		switch req.Key = []byte(args[0]); {
		case args[0] == "":
			return nil, cmdline.Usagef("the key is empty")
		case len(args) > 1 && req.IgnoreValue:
			return nil, cmdline.Usagef("--ignore-value can't be used with a value")
		case len(args) > 1:
			req.Value = []byte(args[1])
		}
		if flags.Changed("lease") {
			req.Lease, err = parseLease(*lease)
		}
		return req, err
	}
}

// delFlags registers the flags of del, and returns a function that builds the request from KEY [END].
func delFlags(flags *pflag.FlagSet) func(args []string) (*pb.DeleteRangeRequest, error) {
	req, keys := &pb.DeleteRangeRequest{}, cmdline.NewRangeFlags(flags, "delete")
	flags.BoolVar(&req.PrevKv, "prev-kv", false, "print the deleted keys and values")
	flags.Bool("range", false, "delete the keys from KEY up to END at once, without a warning")
	return func(args []string) (_ *pb.DeleteRangeRequest, err error) {
		if args[0] == "" && keys.Prefix { // often a variable of the shell that is not set
			return nil, cmdline.Usagef("the key is empty; to delete all keys, use --from-key instead of --prefix")
		}
		req.Key, req.RangeEnd, err = keys.Parse(args)
		return req, err
	}
}

// sortTargets maps the values of --sort-by to those of the API.
var sortTargets = map[string]pb.RangeRequest_SortTarget{
	"KEY": pb.RangeRequest_KEY, "VALUE": pb.RangeRequest_VALUE, "VERSION": pb.RangeRequest_VERSION,
	"CREATE": pb.RangeRequest_CREATE, "MODIFY": pb.RangeRequest_MOD,
}

// getFlags registers the flags of get, and returns a function that builds the request from KEY [END].
func getFlags(flags *pflag.FlagSet) func(args []string) (*pb.RangeRequest, error) {
	req, keys := &pb.RangeRequest{}, cmdline.NewRangeFlags(flags, "read")
	flags.Int64Var(&req.Revision, "rev", 0, "read the keys as they were at this revision (default: the newest)")
	flags.Int64Var(&req.Limit, "limit", 0, "maximum number of keys to read (default: all)")
	flags.BoolVar(&req.Serializable, "serializable", false, "read from this member alone; faster, but the data may be outdated")
	flags.BoolVar(&req.KeysOnly, "keys-only", false, "print only the keys")
	flags.BoolVar(&req.CountOnly, "count-only", false, "print only the number of keys")
	flags.Int64Var(&req.MinCreateRevision, "min-create-rev", 0, "omit keys that were created before this revision")
	flags.Int64Var(&req.MaxCreateRevision, "max-create-rev", 0, "omit keys that were created after this revision")
	flags.Int64Var(&req.MinModRevision, "min-mod-rev", 0, "omit keys that were last changed before this revision")
	flags.Int64Var(&req.MaxModRevision, "max-mod-rev", 0, "omit keys that were changed after this revision")
	consistency := flags.String("consistency", "l", "l for a linearizable read, or s for --serializable")
	sortBy := flags.String("sort-by", "", "sort by KEY (the default), VALUE, VERSION, CREATE or MODIFY")
	order := flags.String("order", "", "ASCEND (the default) or DESCEND")
	flags.Bool("stream", false, "has no effect: ranges are always streamed")
	flags.Lookup("stream").Hidden = true
	return func(args []string) (_ *pb.RangeRequest, err error) {
		target, knownTarget := sortTargets[strings.ToUpper(cmp.Or(*sortBy, "KEY"))]
		direction, knownOrder := pb.RangeRequest_SortOrder_value[strings.ToUpper(cmp.Or(*order, "NONE"))]
		switch {
		case min(req.Revision, req.Limit, req.MinCreateRevision, req.MaxCreateRevision, req.MinModRevision, req.MaxModRevision) < 0:
			return nil, cmdline.Usagef("revisions and --limit can't be negative")
		case req.KeysOnly && req.CountOnly:
			return nil, cmdline.Usagef("--keys-only and --count-only can't be used together")
		case *consistency != "l" && *consistency != "s":
			return nil, cmdline.Usagef("--consistency %q: want l or s", *consistency)
		case !knownTarget:
			return nil, cmdline.Usagef("--sort-by %q: want KEY, VALUE, VERSION, CREATE or MODIFY", *sortBy)
		case !knownOrder:
			return nil, cmdline.Usagef("--order %q: want ASCEND or DESCEND", *order)
		}
		req.SortTarget, req.SortOrder = target, pb.RangeRequest_SortOrder(direction)
		req.Serializable = req.Serializable || *consistency == "s"
		req.Key, req.RangeEnd, err = keys.Parse(args)
		return req, err
	}
}

// parseLease parses the ID of a lease.
func parseLease(s string) (int64, error) {
	id, err := strconv.ParseInt(s, 16, 64)
	if err != nil {
		return 0, cmdline.Usagef("lease %q: want the hexadecimal ID that `muster lease grant` has printed", s)
	}
	return id, nil
}
