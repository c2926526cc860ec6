package clustercmd

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

// Txn returns the command `muster txn`.
func Txn(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "txn",
		Short: "Read a transaction from standard input, and apply it atomically",
		Long: `Read a transaction from standard input, and apply it atomically. The input has three lists,
each of which ends with an empty line: the conditions, the requests to apply if all conditions
hold, and the requests to apply otherwise.

A condition compares value, version, create, mod or lease of a key with =, !=, < or >.
A request is a get, put or del, with the flags of that command.

The output begins with SUCCESS or FAILURE. The exit code is 0 in both cases.`,
		Example: `  printf '%s\n' 'value("color") = "red"' '' 'put color "dark green"' '' 'get color' '' | muster txn`,
	}
	interactive := cmd.Flags().BoolP("interactive", "i", false, "print a prompt before each list (default: on a terminal)")
	return client.APICommand(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		prompts := io.Discard
		if *interactive || cmdline.IsTerminal(p.In) {
			prompts = p.Err
		}
		req, err := readTxn(p.TextInput(etcdflags.MaxRequestBytes), prompts)
		if err != nil {
			return cmdline.Usagef("%w; nothing was sent", err)
		}
		resp, err := pb.NewKVClient(s.Etcd).Txn(ctx, req)
		if err != nil {
			return err
		}
		return printTxn(s, resp)
	})
}

// maxTxnLines limits the input of `muster txn`, because a short line becomes a request of hundreds of bytes.
const maxTxnLines = 500_000

// readTxn reads a transaction in the format of etcdctl.
func readTxn(in io.Reader, prompts io.Writer) (*pb.TxnRequest, error) {
	req, r, number := &pb.TxnRequest{}, bufio.NewReader(in), 0
	for _, list := range []struct {
		name string
		add  func(line string) error
	}{
		{"compares", appender(&req.Compare, parseCompare)},
		{"success requests (get, put, del)", appender(&req.Success, parseRequest)},
		{"failure requests (get, put, del)", appender(&req.Failure, parseRequest)},
	} {
		fmt.Fprintf(prompts, "%s:\n", list.name)
		for {
			if number++; number > maxTxnLines {
				return nil, fmt.Errorf("the input has more than %d lines, the limit of this command", maxTxnLines)
			}
			line, err := r.ReadString('\n')
			if err == io.EOF { // it may be half of a transaction
				return nil, fmt.Errorf("the input ends before the empty line after the %s", list.name)
			} else if err != nil {
				return nil, err
			}
			if line = strings.TrimSpace(line); line == "" {
				break
			}
			if err := list.add(line); err != nil {
				return nil, fmt.Errorf("line %d, among the %s: %w", number, list.name, err)
			}
		}
	}
	// Reject leftover input: an extra empty line would shift the success requests into the failure branch.
	if rest, _ := r.Peek(r.Buffered()); len(bytes.TrimSpace(rest)) > 0 {
		return nil, fmt.Errorf("there is text after the third empty line, which is line %d", number)
	}
	return req, nil
}

// appender returns a function that parses a line and appends the result to list.
func appender[T any](list *[]T, parse func(string) (T, error)) func(string) error {
	return func(line string) error {
		item, err := parse(line)
		*list = append(*list, item)
		return err
	}
}

// compareResults maps the operators of a condition to the values of the API.
var compareResults = map[string]pb.Compare_CompareResult{
	"=": pb.Compare_EQUAL, "!=": pb.Compare_NOT_EQUAL, "<": pb.Compare_LESS, ">": pb.Compare_GREATER,
}

// parseCompare parses a condition such as mod("key") > "0".
func parseCompare(line string) (c *pb.Compare, err error) {
	var key, operator, value, extra string
	target, rest, _ := strings.Cut(line, "(")
	n, _ := fmt.Sscanf(rest, "%q) %s %q %s", &key, &operator, &value, &extra)
	result, known := compareResults[operator]
	if n != 3 || !known {
		return nil, errors.New(`want a condition such as mod("KEY") > "0", with =, !=, < or >`)
	}
	c = &pb.Compare{Key: []byte(key), Result: result}
	number, err := strconv.ParseInt(value, 10, 64)
	switch target {
	case "val", "value":
		c.Target, c.TargetUnion, err = pb.Compare_VALUE, &pb.Compare_Value{Value: []byte(value)}, nil
	case "ver", "version":
		c.Target, c.TargetUnion = pb.Compare_VERSION, &pb.Compare_Version{Version: number}
	case "c", "create":
		c.Target, c.TargetUnion = pb.Compare_CREATE, &pb.Compare_CreateRevision{CreateRevision: number}
	case "m", "mod":
		c.Target, c.TargetUnion = pb.Compare_MOD, &pb.Compare_ModRevision{ModRevision: number}
	case "lease":
		number, err = parseLease(value)
		c.Target, c.TargetUnion = pb.Compare_LEASE, &pb.Compare_Lease{Lease: number}
		return c, err
	default:
		return nil, fmt.Errorf("can't compare %q: want value, version, create, mod or lease", target)
	}
	if err != nil {
		return nil, fmt.Errorf("%q is not a number", value)
	}
	return c, nil
}

// parseRequest parses a request such as put key "some value".
func parseRequest(line string) (*pb.RequestOp, error) {
	words, err := splitWords(line)
	if err != nil {
		return nil, err
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	switch words[0] {
	case "get":
		req, err := parseWords(getFlags(flags), flags, words)
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: req}}, err
	case "put":
		req, err := parseWords(putFlags(flags), flags, words)
		if err == nil && flags.NArg() == 1 && !req.IgnoreValue {
			err = errors.New("the value is missing")
		}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: req}}, err
	case "del", "delete":
		req, err := parseWords(delFlags(flags), flags, words)
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: req}}, err
	}
	return nil, fmt.Errorf("want get, put or del, not %q", words[0])
}

// parseWords parses the flags of one transaction operation, and builds a request from the remaining arguments using the
// given function.
func parseWords[R any](request func(args []string) (*R, error), flags *pflag.FlagSet, words []string) (*R, error) {
	if err := flags.Parse(words[1:]); err != nil {
		return nil, config.FlagError(err)
	}
	if flags.NArg() < 1 || flags.NArg() > 2 {
		return nil, fmt.Errorf("%s takes one or two arguments; put quotation marks around one that has spaces", words[0])
	}
	return request(flags.Args())
}

// splitWords splits a line at white space. A word in double quotes may have the escapes of a Go string,
// and a word in single quotes has none.
func splitWords(line string) (words []string, err error) {
	for line != "" {
		word, closed := line, true
		switch end := strings.IndexFunc(line, func(r rune) bool { return r <= unicode.MaxASCII && unicode.IsSpace(r) }); {
		case line[0] == '"':
			quoted, err := strconv.QuotedPrefix(line)
			word, _ = strconv.Unquote(quoted) // fails only if QuotedPrefix has
			line, closed = line[len(quoted):], err == nil
		case line[0] == '\'':
			word, line, closed = strings.Cut(line[1:], "'")
		case end >= 0:
			word, line = line[:end], line[end:]
		default:
			line = ""
		}
		if !closed {
			return nil, errors.New("a closing quotation mark is missing, or an escape is not valid")
		}
		words, line = append(words, word), strings.TrimSpace(line)
	}
	return words, nil
}

// TxnResult is the JSON output of txn.
type TxnResult struct {
	Succeeded bool             `json:"succeeded"`
	Revision  int64            `json:"revision"`
	Responses []map[string]any `json:"responses"` // each has one field, get, put or del, with the output of that command
}

func printTxn(s *client.Session, resp *pb.TxnResponse) error {
	own := TxnResult{resp.GetSucceeded(), resp.GetHeader().GetRevision(), []map[string]any{}}
	etcd := struct {
		Header    *pb.ResponseHeader `json:"header,omitempty"`
		Succeeded bool               `json:"succeeded,omitempty"`
		Responses []any              `json:"responses,omitempty"`
	}{Header: resp.GetHeader(), Succeeded: resp.GetSucceeded()}
	var headers []*pb.ResponseHeader
	var parts []client.Views
	add := func(name, etcdName string, r client.Response, v client.Views) {
		headers, parts = append(headers, r.GetHeader()), append(parts, v)
		own.Responses = append(own.Responses, map[string]any{name: v.OwnJSON})
		etcd.Responses = append(etcd.Responses, map[string]any{"Response": map[string]any{etcdName: r}})
	}
	s.Unchanged = !slices.ContainsFunc(resp.GetResponses(), func(op *pb.ResponseOp) bool {
		return op.GetResponsePut() != nil || op.GetResponseDeleteRange().GetDeleted() > 0
	})
	for _, op := range resp.GetResponses() {
		if r := op.GetResponsePut(); r != nil {
			add("put", "response_put", r, putViews(s, r, 0))
		} else if r := op.GetResponseDeleteRange(); r != nil {
			add("del", "response_delete_range", r, delViews(s, r))
		} else if r := op.GetResponseRange(); r != nil {
			add("get", "response_range", r, client.Views{
				Text:    func(w io.Writer) { s.WriteKeys(w, "", r.GetKvs()...) },
				Fields:  func(w io.Writer) { s.WriteRangeFields(w, r, false, true) },
				OwnJSON: newGetResult(r),
			})
		}
	}
	return s.PrintResponse(resp, client.Views{
		OwnJSON: own, EtcdJSON: etcd,
		Text: func(w io.Writer) {
			fmt.Fprintln(w, map[bool]string{true: "SUCCESS", false: "FAILURE"}[resp.GetSucceeded()])
			for _, v := range parts {
				fmt.Fprintln(w)
				v.Text(w)
			}
		},
		Fields: func(w io.Writer) {
			client.WriteField(w, "Succeeded", resp.GetSucceeded())
			for i, v := range parts {
				s.WriteHeaderFields(w, headers[i])
				v.Fields(w)
			}
		},
	})
}
