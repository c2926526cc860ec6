package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// style is the value of the flag --write-out, which selects one of the output formats of etcdctl.
type style string

const (
	ownStyle      style = "" // as --output says
	simpleStyle   style = "simple"
	jsonStyle     style = "json"
	fieldsStyle   style = "fields"
	protobufStyle style = "protobuf"
)

// Set implements pflag.Value.
func (s *style) Set(value string) error {
	switch v := style(value); v {
	case simpleStyle, jsonStyle, fieldsStyle, protobufStyle:
		*s = v
	case "table":
		*s = ownStyle
	default:
		return errors.New("want simple, json, fields, protobuf or table")
	}
	return nil
}

// String implements pflag.Value.
func (s *style) String() string { return string(*s) }

// Type implements pflag.Value.
func (s *style) Type() string { return "string" }

// response is a response of etcd's API.
type response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// views are the ways to print a response. Only text is required.
type views struct {
	text     func(io.Writer)
	fields   func(io.Writer) // what follows the header with -w fields; default: text, without the header
	etcdJSON any             // for -w json; default: the response
	ownJSON  any             // for --output json; default: etcdJSON
}

// printResponse prints a response in the format that the flags select.
func (s *session) printResponse(resp response, v views) error {
	if v.etcdJSON == nil {
		v.etcdJSON = resp
	}
	w := bufio.NewWriter(s.output)
	switch {
	case s.style == protobufStyle:
		writeProtobuf(w, resp)
	case s.style == ownStyle && s.json() && v.ownJSON != nil:
		return s.print(v.ownJSON, nil)
	case s.json():
		fmt.Fprintf(w, "%s\n", compactJSON(v.etcdJSON))
	case s.style == fieldsStyle && v.fields != nil:
		s.writeHeaderFields(w, resp.GetHeader())
		v.fields(w)
	default:
		v.text(w)
	}
	return w.Flush()
}

// confirm prints the response to a change that has no result, or returns err. The text is one line.
func (s *session) confirm(resp response, err error, format string, args ...any) error {
	if err != nil {
		return err
	}
	return s.printResponse(resp, views{text: func(w io.Writer) { printf(w, format+"\n", args...) }, fields: func(io.Writer) {}})
}

// compactJSON returns v as one line of JSON.
func compactJSON(v any) []byte {
	b, _ := json.Marshal(v) // can't fail for messages and their parts
	return b
}

func writeProtobuf(w io.Writer, m proto.Message) {
	b, _ := proto.Marshal(m) // can't fail for a message that was received
	fmt.Fprintf(w, "%s", b)
}

// exact returns a key or value as it is, or in hexadecimal with --hex.
func (s *session) exact(b []byte) string {
	if !s.hex {
		return string(b)
	}
	var out strings.Builder
	for _, c := range b {
		fmt.Fprintf(&out, `\x%02x`, c)
	}
	return out.String()
}

// text returns a key, value or name for a line of text. Only -w simple prints control characters.
func (s *session) text(b []byte) string {
	if s.hex || s.style == simpleStyle {
		return s.exact(b)
	}
	return cell(b)
}

// writeKeys writes each key and each value on a line, or with -w fields all their fields, whose
// names then begin with prefix. It skips nil.
func (s *session) writeKeys(w io.Writer, prefix string, kvs ...*mvccpb.KeyValue) {
	for _, kv := range kvs {
		switch {
		case kv == nil:
		case s.style != fieldsStyle:
			fmt.Fprintf(w, "%s\n%s\n", s.text(kv.GetKey()), s.text(kv.GetValue()))
		default:
			writeField(w, prefix+"Key", kv.GetKey())
			writeField(w, prefix+"CreateRevision", kv.GetCreateRevision())
			writeField(w, prefix+"ModRevision", kv.GetModRevision())
			writeField(w, prefix+"Version", kv.GetVersion())
			writeField(w, prefix+"Value", kv.GetValue())
			s.writeLeaseField(w, prefix+"Lease", kv.GetLease())
		}
	}
}

// writeField writes a line of the format "fields".
func writeField(w io.Writer, name string, value any) {
	if b, ok := value.([]byte); ok {
		value = fmt.Sprintf("%q", b)
	}
	fmt.Fprintf(w, "%q : %v\n", name, value)
}

func (s *session) writeLeaseField(w io.Writer, name string, id int64) {
	if s.hex {
		writeField(w, name, fmt.Sprintf("%016x", id))
	} else {
		writeField(w, name, id)
	}
}

func (s *session) writeHeaderFields(w io.Writer, h *pb.ResponseHeader) {
	format := "%d"
	if s.hex {
		format = "%x"
	}
	writeField(w, "ClusterID", fmt.Sprintf(format, h.GetClusterId()))
	writeField(w, "MemberID", fmt.Sprintf(format, h.GetMemberId()))
	if h.GetRevision() > 0 {
		writeField(w, "Revision", h.GetRevision())
	}
	writeField(w, "RaftTerm", h.GetRaftTerm())
}

// writeRangeFields writes a part of a range in the format "fields".
func (s *session) writeRangeFields(w io.Writer, part *pb.RangeResponse, first, last bool) {
	if first {
		s.writeHeaderFields(w, part.GetHeader())
	}
	s.writeKeys(w, "", part.GetKvs()...)
	if last {
		writeField(w, "More", part.GetMore())
		writeField(w, "Count", part.GetCount())
	}
}
