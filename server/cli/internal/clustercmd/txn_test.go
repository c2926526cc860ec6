package clustercmd

import (
	"io"
	"strings"
	"testing"
	"unicode/utf16"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestReadTxn(t *testing.T) {
	const text = "mod(\"a b\") > \"0\"\n val(\"k\") != \"x \\\"y\\\"\" \n\nput 'a b' \"1\\n\"\nput k -- -\n\nget k --prefix\ndel a z\n\n"
	want := &pb.TxnRequest{}
	err := prototext.Unmarshal([]byte(`
		compare { key: "a b" target: MOD result: GREATER mod_revision: 0 }
		compare { key: "k" target: VALUE result: NOT_EQUAL value: "x \"y\"" }
		success { request_put { key: "a b" value: "1\n" } }
		success { request_put { key: "k" value: "-" } }
		failure { request_range { key: "k" range_end: "l" } }
		failure { request_delete_range { key: "a" range_end: "z" } }`), want)
	if err != nil {
		t.Fatal(err)
	}
	crlf, wide := strings.ReplaceAll(text, "\n", "\r\n"), []byte{0xff, 0xfe}
	for _, u := range utf16.Encode([]rune(crlf)) {
		wide = append(wide, byte(u), byte(u>>8))
	}
	for _, input := range []string{text, text + "\n\n", crlf, "\ufeff" + crlf, string(wide)} {
		p := cmdline.Process{In: strings.NewReader(input)}
		if got, err := readTxn(p.TextInput(1<<20), io.Discard); err != nil || !proto.Equal(got, want) {
			t.Errorf("%q: got %v, %v", input, got, err)
		}
	}
	// Half of a transaction must not be applied.
	for n := range len(text) {
		if got, err := readTxn(strings.NewReader(text[:n]), io.Discard); err == nil {
			t.Errorf("%q: got %v", text[:n], got)
		}
	}
	for input, says := range map[string]string{
		"put k v\n\n\n\n":              "line 1, among the compares",
		"mod(\"k\") >= \"1\"\n\n\n\n":  "want a condition",
		"mod(\"k\") > \"1\" x\n\n\n\n": "want a condition",
		"mod(\"k\") > \"one\"\n\n\n\n": "not a number",
		"age(\"k\") > \"1\"\n\n\n\n":   "can't compare",
		"\nput k two words\n\n\n":      "line 2, among the success requests",
		"\nput k \"open\n\n\n":         "quotation mark",
		"\nput k\n\n\n":                "value is missing",
		"\n\nwatch k\n\n":              "want get, put or del",
		"\n\nget k --no\n\n":           "unknown flag",
		"\n\nput k 1\n\nput k 2\n\n":   "text after the third empty line",
	} {
		if _, err := readTxn(strings.NewReader(input), io.Discard); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: got %v, want %q", input, err, says)
		}
	}
}
