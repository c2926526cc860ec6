package client

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Style is the value of the flag --write-out, which selects one of the output formats of etcdctl.
type Style string

// These are the values of --write-out.
const (
	OwnStyle      Style = "" // as --output says
	SimpleStyle   Style = "simple"
	JSONStyle     Style = "json"
	FieldsStyle   Style = "fields"
	ProtobufStyle Style = "protobuf"
)

func parseStyle(value string) (Style, error) {
	switch s := Style(value); s {
	case SimpleStyle, JSONStyle, FieldsStyle, ProtobufStyle:
		return s, nil
	case "table":
		return OwnStyle, nil
	}
	return "", errors.New("want simple, json, fields, protobuf or table")
}

// Response is a response of etcd's API.
type Response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// Views are the ways to print a response. Only Text is required.
type Views struct {
	Text     func(io.Writer)
	Fields   func(io.Writer) // what follows the header with -w fields; default: Text, without the header
	EtcdJSON any             // for -w json; default: the response
	OwnJSON  any             // for --output json; default: EtcdJSON
}

// PrintResponse prints a response in the format that the flags select.
func (s *Session) PrintResponse(resp Response, v Views) error {
	if v.EtcdJSON == nil {
		v.EtcdJSON = resp
	}
	w := bufio.NewWriter(s.Printer)
	switch {
	case s.Style == ProtobufStyle:
		WriteProtobuf(w, resp)
	case s.Style == OwnStyle && s.JSON() && v.OwnJSON != nil:
		return s.Print(v.OwnJSON, nil)
	case s.JSON():
		fmt.Fprintf(w, "%s\n", cmdline.CompactJSON(v.EtcdJSON))
	case s.Style == FieldsStyle && v.Fields != nil:
		s.WriteHeaderFields(w, resp.GetHeader())
		v.Fields(w)
	default:
		v.Text(w)
	}
	return w.Flush()
}

// PrintChange is like [Session.PrintDone], for a write of etcd's API whose response has no data. With --write-out, it
// prints and fails as etcdctl does, even after [cmdline.Printer.AlreadySo].
func (s *Session) PrintChange(resp Response, err error, format string, args ...any) error {
	result := struct {
		Header *pb.ResponseHeader `json:"header,omitempty"`
		Done   string             `json:"done"`
	}{resp.GetHeader(), fmt.Sprintf(format, args...)}
	if s.Already != "" && s.Style == OwnStyle {
		result.Done = s.Already
	} else if err != nil {
		return err
	}
	text := func(w io.Writer) { cmdline.Printf(w, "%s\n", result.Done) }
	return s.PrintResponse(resp, Views{Text: text, Fields: func(io.Writer) {}, OwnJSON: result})
}

// WriteProtobuf writes a message in the format "protobuf".
func WriteProtobuf(w io.Writer, m proto.Message) {
	b, _ := proto.Marshal(m) // can't fail for a message that was received
	fmt.Fprintf(w, "%s", b)
}

// Exact returns a key or value as it is, or in hexadecimal with --hex.
func (s *Session) Exact(b []byte) string {
	if !s.hex {
		return string(b)
	}
	var out strings.Builder
	for _, c := range b {
		fmt.Fprintf(&out, `\x%02x`, c)
	}
	return out.String()
}

// Text formats a key, value or name for text output. Control characters are escaped, except with -w simple.
func (s *Session) Text(b []byte) string {
	if s.hex || s.Style == SimpleStyle {
		return s.Exact(b)
	}
	return cmdline.Cell(b)
}

// WriteKeys writes each key and each value on its own line, and skips nil entries. With -w fields, it writes every
// field of each entry, with prefix before the field's name.
func (s *Session) WriteKeys(w io.Writer, prefix string, kvs ...*mvccpb.KeyValue) {
	for _, kv := range kvs {
		switch {
		case kv == nil:
		case s.Style != FieldsStyle:
			fmt.Fprintf(w, "%s\n%s\n", s.Text(kv.GetKey()), s.Text(kv.GetValue()))
		default:
			WriteField(w, prefix+"Key", kv.GetKey())
			WriteField(w, prefix+"CreateRevision", kv.GetCreateRevision())
			WriteField(w, prefix+"ModRevision", kv.GetModRevision())
			WriteField(w, prefix+"Version", kv.GetVersion())
			WriteField(w, prefix+"Value", kv.GetValue())
			s.WriteLeaseField(w, prefix+"Lease", kv.GetLease())
		}
	}
}

// WriteField writes one name and value in the output format of -w fields.
func WriteField(w io.Writer, name string, value any) {
	if b, ok := value.([]byte); ok {
		value = fmt.Sprintf("%q", b)
	}
	fmt.Fprintf(w, "%q : %v\n", name, value)
}

// WriteLeaseField writes a lease ID in the "fields" output format.
func (s *Session) WriteLeaseField(w io.Writer, name string, id int64) {
	if s.hex {
		WriteField(w, name, fmt.Sprintf("%016x", id))
	} else {
		WriteField(w, name, id)
	}
}

// WriteHeaderFields writes the header of a response in the format "fields".
func (s *Session) WriteHeaderFields(w io.Writer, h *pb.ResponseHeader) {
	format := "%d"
	if s.hex {
		format = "%x"
	}
	WriteField(w, "ClusterID", fmt.Sprintf(format, h.GetClusterId()))
	WriteField(w, "MemberID", fmt.Sprintf(format, h.GetMemberId()))
	if h.GetRevision() > 0 {
		WriteField(w, "Revision", h.GetRevision())
	}
	WriteField(w, "RaftTerm", h.GetRaftTerm())
}

// WriteRangeFields writes one chunk of a range response in etcdctl's "fields" format.
func (s *Session) WriteRangeFields(w io.Writer, part *pb.RangeResponse, first, last bool) {
	if first {
		s.WriteHeaderFields(w, part.GetHeader())
	}
	s.WriteKeys(w, "", part.GetKvs()...)
	if last {
		WriteField(w, "More", part.GetMore())
		WriteField(w, "Count", part.GetCount())
	}
}
