package audit

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// FuzzKey checks that any key yields one line of printable JSON, from which the key can be recovered.
func FuzzKey(f *testing.F) {
	for _, key := range []string{
		"a", "a\n{\"b\":\\\r", "\x00\x1b[2J\x7f", "\xff\xfe", "é\u2028\u0085\u202e\ufffd😀\U000e0001", "\xed\xa0\x80",
	} {
		f.Add([]byte(key), uint8(0))
		f.Add([]byte(strings.Repeat(key, 100)), uint8(130))
	}
	f.Fuzz(func(t *testing.T, key []byte, limit uint8) {
		r := new(Log).begin("Put", maxRecordBytes)
		if limit > 0 {
			r.limit = int(limit)
		}
		r.keys(key, nil)
		line := r.finish()
		var got struct {
			Key       string
			Binary    []byte `json:"key_base64"`
			Truncated bool
		}
		unprintable := bytes.IndexFunc(line, func(c rune) bool { return !unicode.IsPrint(c) })
		if err := json.Unmarshal(line, &got); err != nil || unprintable != len(line)-1 {
			t.Fatalf("%q: %v", line, err)
		}
		recovered := append(got.Binary, got.Key...)
		if !bytes.HasPrefix(key, recovered) || !got.Truncated && len(recovered) < len(key) || len(line) > max(r.limit, 60)+50 {
			t.Fatalf("%q became %s", key, line)
		}
	})
}

func put(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
}

func TestLongKeyDoesNotHideOthers(t *testing.T) {
	r := new(Log).begin("Txn", maxRecordBytes)
	r.describe(&pb.TxnRequest{Success: []*pb.RequestOp{put(strings.Repeat("\x01", 3<<19)), put("last")}}, nil)
	if line := r.finish(); !bytes.HasSuffix(line, []byte(`"key":"last"}]}`+"\n")) {
		t.Errorf("the record ends with %s", line[len(line)-50:])
	}
}

func TestTruncatedTransactionIsValid(t *testing.T) {
	txn := &pb.TxnRequest{}
	for range 1000 {
		txn = &pb.TxnRequest{Failure: []*pb.RequestOp{put("k"), {Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}, {}}}
	}
	for limit := 200; limit < 400; limit++ {
		r := new(Log).begin("Txn", limit)
		r.describe(txn, nil)
		if line := r.finish(); !json.Valid(line) || !r.truncated || len(line) > limit+100 {
			t.Fatalf("limit %d: %s", limit, line)
		}
	}
}

func TestResults(t *testing.T) {
	for _, c := range []struct {
		err            error
		change, others result
	}{
		{nil, succeeded, succeeded},
		{rpctypes.ErrGRPCPermissionDenied, denied, denied},
		{rpctypes.ErrPermissionDenied, denied, denied},
		{rpctypes.ErrGRPCInvalidAuthToken, unauthenticated, unauthenticated},
		{rpctypes.ErrGRPCTimeout, unknown, failed},
		{rpctypes.ErrTimeout, unknown, failed},
		{context.Canceled, unknown, failed},
		{rpctypes.ErrGRPCNoLeader, failed, failed},
		{rpctypes.ErrGRPCNoSpace, failed, failed},
		{errors.New("election: not leader"), failed, failed},
	} {
		if change, others := resultOf(c.err, true), resultOf(c.err, false); change != c.change || others != c.others {
			t.Errorf("%v: %s and %s, want %s and %s", c.err, change, others, c.change, c.others)
		}
	}
}

// A route that this package does not know is recorded, but nothing that may be a secret.
func TestAnyRouteIsRecordedWithoutSecrets(t *testing.T) {
	for _, c := range []struct {
		status   int
		response any
		want     string
	}{
		{200, map[string]string{"done": "issued", "token": "SECRET"}, `"result":"ok",%,"done":"issued"}`},
		{200, "SECRET", `"result":"ok",%}`},
		{400, admin.Error{Code: "invalid", Message: "SECRET", Outcome: admin.DidNotHappen}, `"result":"failed",%,"error":"invalid"}`},
		{503, admin.Error{Code: "no_leader", Outcome: admin.DidNotHappen}, `"result":"failed",%,"error":"no_leader"}`},
		{504, admin.Error{Code: "unknown_outcome", Outcome: admin.Unknown}, `"result":"unknown",%,"error":"unknown_outcome"}`},
		{500, "SECRET", `"result":"unknown",%,"error":"Internal Server Error"}`},
	} {
		out := &target{}
		cfg := testConfig(&target{})
		cfg.HTTPContext = (*http.Request).Context
		l := start(cfg, out)
		handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { adminapi.WriteJSON(w, c.status, c.response) })
		req := httptest.NewRequest("DELETE", "/v1/new?token=SECRET", strings.NewReader("SECRET"))
		req.RemoteAddr = "127.0.0.1:1"
		l.Serve(httptest.NewRecorder(), route.With(req, route.Of("/v1/new")), handler)
		l.close()
		<-l.done
		want := `"action":"DELETE /v1/new",` + strings.Replace(c.want, "%", `"addr":"127.0.0.1:1","via":"http","user":"ann"`, 1)
		if got := out.String(); !strings.Contains(got, want) || strings.Contains(got, "SECRET") {
			t.Errorf("got %swant %s", got, want)
		}
	}
}

func TestSecretsInNamesAreRedacted(t *testing.T) {
	token := muster.NewToken(0)
	r := recordBuilder{secrets: []string{"a configured join token"}}
	for text, want := range map[string]string{
		token:                                     "REDACTED",
		strings.ToUpper(token):                    "REDACTED",
		token[:40]:                                "REDACTED",
		strings.TrimPrefix(token, "muster1-"):     "REDACTED",
		"POST /v1/trust/tokens/" + token + "/re":  "POST /v1/trust/tokens/REDACTED/re",
		"Bearer " + rand.Text() + ".12":           "Bearer REDACTED",
		"eyJhbGciOiJIUzI1NiJ9.eyJ1c2VyIjoxfQ.x-_": "REDACTED",
		"AGE-SECRET-KEY-1" + rand.Text():          "REDACTED",
		"x a configured join token":               "x REDACTED",
		"system:node:worker-17.eu-west.example":   "system:node:worker-17.eu-west.example",
		"age1" + strings.Repeat("q", 58):          "age1" + strings.Repeat("q", 58),
	} {
		if got := r.redact(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestLocationsAreRecordedWithoutCredentials(t *testing.T) {
	for location, want := range map[string]string{
		"/mnt/back@up":                     "/mnt/back@up",
		"s3://bucket/a@b":                  "s3://bucket/a@b",
		"s3://ID:SECRET@bucket/prefix":     "s3://bucket/prefix",
		"s3://ID:SE/CRET@bucket/prefix":    "s3://bucket/prefix",
		"https://host:9000/x@y?sig=SECRET": "https://host:9000",
		"root:SE/CR#ET@host:2379":          "host:2379",
		"http://root:1/SECRET@host:2379":   "http://root:1",
		"root:SECRET@host:2379":            "host:2379",
	} {
		if got := withoutCredentials(location); got != want {
			t.Errorf("%q: got %q, want %q", location, got, want)
		}
	}
}

type discard struct{ io.Writer }

func (discard) Close() error { return nil }

// BenchmarkPut measures what the log adds to a put, without the write to a file.
func BenchmarkPut(b *testing.B) {
	l := start(testConfig(&target{}), discard{io.Discard})
	defer l.close()
	ctx := peer.NewContext(b.Context(), &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 50000}})
	req, resp := &pb.PutRequest{Key: []byte("/registry/pods/default/web-0")}, &pb.PutResponse{Header: &pb.ResponseHeader{Revision: 7}}
	info := &grpc.UnaryServerInfo{FullMethod: pb.KV_Put_FullMethodName}
	handler := func(ctx context.Context, req any) (any, error) {
		Handled(ctx, req, resp, nil)
		return resp, nil
	}
	b.ReportAllocs()
	for b.Loop() {
		l.Unary(ctx, req, info, handler)
	}
}
