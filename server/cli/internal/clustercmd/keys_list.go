package clustercmd

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// GetResult is the JSON output of get.
type GetResult struct {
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

func newKeyValue(p *mvccpb.KeyValue) *keyValue {
	if p == nil {
		return nil
	}
	textOrBytes := func(b []byte) (string, []byte) {
		if utf8.Valid(b) {
			return string(b), nil
		}
		return "", b
	}
	kv := &keyValue{
		CreateRevision: p.GetCreateRevision(),
		ModRevision:    p.GetModRevision(),
		Version:        p.GetVersion(),
		Lease:          p.GetLease(),
	}
	kv.Key, kv.KeyBytes = textOrBytes(p.GetKey())
	kv.Value, kv.ValueBytes = textOrBytes(p.GetValue())
	return kv
}

func newKeyValues(kvs []*mvccpb.KeyValue) []keyValue {
	out := make([]keyValue, len(kvs))
	for i, kv := range kvs {
		out[i] = *newKeyValue(kv)
	}
	return out
}

func newGetResult(resp *pb.RangeResponse) GetResult {
	return GetResult{resp.GetHeader().GetRevision(), resp.GetCount(), resp.GetMore(), newKeyValues(resp.GetKvs())}
}

// keyList prints the chunks of a range response as they arrive, without buffering them.
type keyList struct {
	*client.Session
	notes io.Writer // for remarks, such as that the list is incomplete

	keysOnly, countOnly, valuesOnly bool

	begun   bool
	printed int    // number of keys in the earlier parts
	width   [4]int // of the columns of the table
}

// add prints one chunk of a range response.
func (l *keyList) add(part *pb.RangeResponse, last bool) error {
	w := bufio.NewWriter(l.Printer)
	switch {
	case l.Style == client.ProtobufStyle: // a protobuf decoder merges concatenated messages
		client.WriteProtobuf(w, part)
	case l.Style == client.JSONStyle:
		l.writeEtcdJSON(w, part, last)
	case l.JSON() && !l.begun && last:
		return l.Print(newGetResult(part), nil)
	case l.JSON():
		l.writeJSON(w, part, last)
	case l.Style == client.FieldsStyle:
		l.WriteRangeFields(w, part, !l.begun, last)
	case l.countOnly:
		fmt.Fprintln(w, part.GetCount())
	case l.valuesOnly:
		for _, kv := range part.GetKvs() {
			fmt.Fprintln(w, l.Exact(kv.GetValue()))
		}
	case l.Style == client.SimpleStyle:
		l.WriteKeys(w, "", part.GetKvs()...)
	default:
		l.writeTable(w, part.GetKvs())
		defer l.noteEnd(part, last)
	}
	l.begun, l.printed = true, l.printed+len(part.GetKvs())
	return w.Flush()
}

// noteEnd prints a remark if the table is empty or incomplete.
func (l *keyList) noteEnd(part *pb.RangeResponse, last bool) {
	if last && l.printed == 0 {
		fmt.Fprintln(l.notes, "no such key")
	} else if last && part.GetMore() {
		fmt.Fprintf(l.notes, "%d of %d keys shown\n", l.printed, part.GetCount())
	}
}

// maxColumnWidth is the maximum width to which a column of keys or values is padded. A wider cell shifts the rest of its
// own row, instead of widening every row.
const maxColumnWidth = 64

// writeTable writes a table row for each key. Unlike with [cmdline.Table], columns may widen from one call to the next.
func (l *keyList) writeTable(w io.Writer, kvs []*mvccpb.KeyValue) {
	if l.keysOnly {
		for _, kv := range kvs {
			fmt.Fprintln(w, l.Text(kv.GetKey()))
		}
		return
	}
	var rows [][4]string
	if l.printed == 0 && len(kvs) > 0 {
		rows = append(rows, [4]string{"KEY", "VALUE", "REVISION", "VERSION"})
	}
	for _, kv := range kvs {
		revision, version := fmt.Sprint(kv.GetModRevision()), fmt.Sprint(kv.GetVersion())
		rows = append(rows, [4]string{l.Text(kv.GetKey()), l.Text(kv.GetValue()), revision, version})
	}
	for _, row := range rows {
		for i, cell := range row {
			if n := utf8.RuneCountInString(cell); n <= maxColumnWidth {
				l.width[i] = max(l.width[i], n)
			}
		}
	}
	for _, row := range rows {
		fmt.Fprintf(w, "%-*s  %-*s  %-*s  %s\n", l.width[0], row[0], l.width[1], row[1], l.width[2], row[2], row[3])
	}
}

// writeJSON writes a part of a [GetResult]. The field "more" comes last, because only the last part has it.
func (l *keyList) writeJSON(w io.Writer, part *pb.RangeResponse, last bool) {
	if !l.begun {
		fmt.Fprintf(w, "{\n  \"revision\": %d,\n  \"count\": %d,\n  \"kvs\": [",
			part.GetHeader().GetRevision(), part.GetCount())
	}
	for i, kv := range part.GetKvs() {
		if l.printed+i > 0 {
			fmt.Fprint(w, ",")
		}
		b, _ := json.MarshalIndent(newKeyValue(kv), "    ", "  ") // can't fail for this type
		fmt.Fprintf(w, "\n    %s", b)
	}
	l.Hold(fmt.Appendf(nil, "\n  ],\n  \"more\": %t\n}", part.GetMore() || !last))
}

// writeEtcdJSON writes a part of the JSON of a RangeResponse, which omits empty fields.
func (l *keyList) writeEtcdJSON(w io.Writer, part *pb.RangeResponse, last bool) {
	if !l.begun {
		fmt.Fprintf(w, `{"header":%s`, cmdline.CompactJSON(part.GetHeader()))
	}
	for i, kv := range part.GetKvs() {
		before := ","
		if l.printed+i == 0 {
			before = `,"kvs":[`
		}
		fmt.Fprintf(w, "%s%s", before, cmdline.CompactJSON(kv))
	}
	if !last {
		return
	}
	if l.printed+len(part.GetKvs()) > 0 {
		fmt.Fprint(w, "]")
	}
	if part.GetMore() {
		fmt.Fprint(w, `,"more":true`)
	}
	if part.GetCount() > 0 {
		fmt.Fprintf(w, `,"count":%d`, part.GetCount())
	}
	fmt.Fprintln(w, "}")
}
