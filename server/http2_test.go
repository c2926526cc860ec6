package server

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// overHTTP2 is a client that keeps one connection and speaks HTTP/2 only.
func overHTTP2(t testing.TB, cfg *tls.Config) *http.Client {
	t.Helper()
	tr := &http.Transport{Protocols: &http.Protocols{}, TLSClientConfig: cfg}
	if cfg == nil {
		tr.Protocols.SetUnencryptedHTTP2(true)
	} else {
		tr.Protocols.SetHTTP2(true)
		if len(cfg.NextProtos) > 1 {
			tr.Protocols.SetHTTP1(true)
		}
	}
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr, Timeout: patience}
}

// call makes a unary gRPC call by package http, as a proxy does.
func call(t testing.TB, c *http.Client, base, method string, req, resp proto.Message) error {
	t.Helper()
	b, err := proto.Marshal(req)
	if err != nil {
		t.Fatal(err)
	}
	frame := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(b))), b...)
	r, err := http.NewRequestWithContext(t.Context(), "POST", base+method, strings.NewReader(string(frame)))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/grpc")
	r.Header.Set("TE", "trailers")
	r.Header.Set("User-Agent", "grpc-go/1.86.0") // of the proxy's client
	answer, err := c.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		return err
	}
	if status := answer.Trailer.Get("Grpc-Status"); status != "0" || len(body) < 5 {
		return fmt.Errorf("%s, grpc-status %q, %q", answer.Status, status, body)
	}
	return proto.Unmarshal(body[5:], resp)
}

func TestHTTP2ServesEverything(t *testing.T) {
	ca := testcert.New(t, "ca")
	own := ca.Issue("server", -time.Hour, time.Hour)
	secure, _ := single(t, func(c *Config) { c.TLS = TLS{CertFile: own.Cert, KeyFile: own.Key} })
	plain, _ := single(t, nil)
	for name, tt := range map[string]struct {
		s      *Server
		base   string
		offers []string
	}{
		"TLS, also HTTP/1.1": {secure, secure.ClientAddr(), []string{"h2", "http/1.1"}},
		"TLS, HTTP/2 only":   {secure, secure.ClientAddr(), []string{"h2"}},
		"plain text":         {plain, "http://" + plain.ClientAddr(), nil},
	} {
		t.Run(name, func(t *testing.T) {
			var cfg *tls.Config
			if tt.offers != nil {
				cfg = clientConfig(t, ca.File, nil)
				cfg.NextProtos = tt.offers
			}
			c := overHTTP2(t, cfg)
			get := func(path, want string) {
				t.Helper()
				resp, err := c.Get(tt.base + path)
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				b, err := io.ReadAll(resp.Body)
				if err != nil || resp.StatusCode != 200 || resp.Proto != "HTTP/2.0" || !strings.Contains(string(b), want) {
					t.Errorf("%s: %s %s %v, want something with %q", path, resp.Proto, resp.Status, err, want)
				}
			}
			if tt.offers != nil { // a proxy may begin with a gRPC call
				if err := call(t, c, tt.base, "/etcdserverpb.KV/Range", &pb.RangeRequest{Key: []byte("k")}, &pb.RangeResponse{}); err != nil {
					t.Errorf("range by gRPC: %v", err)
				}
			}
			get("/health", `"true"`)
			get("/metrics", "etcd_server_has_leader 1")
			get("/version", EtcdVersion)
			get("/v1/status", `"n1"`)
			// The same connection takes gRPC calls and JSON.
			if err := call(t, c, tt.base, "/etcdserverpb.KV/Put", &pb.PutRequest{Key: []byte("k"), Value: []byte("v")}, &pb.PutResponse{}); err != nil {
				t.Errorf("put by gRPC: %v", err)
			}
			resp, err := c.Post(tt.base+"/v3/kv/range", "application/json", strings.NewReader(`{"key":"aw=="}`))
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if b, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(b), `"value":"dg=="`) {
				t.Errorf("range as JSON: %s, %v", b, err)
			}
		})
	}
}

// Large requests stay unread while they wait for memory. They must not block the other requests of their connection.
func TestUnreadRequestsDoNotBlockAProxysConnection(t *testing.T) {
	ca := testcert.New(t, "ca")
	own := ca.Issue("server", -time.Hour, time.Hour)
	s, _ := single(t, func(c *Config) { c.TLS = TLS{CertFile: own.Cert, KeyFile: own.Key} })
	c := overHTTP2(t, clientConfig(t, ca.File, nil))
	put := func(size int) error {
		return call(t, c, s.ClientAddr(), "/etcdserverpb.KV/Put", &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}, &pb.PutResponse{})
	}
	if err := put(1); err != nil {
		t.Fatal(err)
	}
	var other budget.Inbound // holds all memory for large requests
	other.Begin(s.intake, nil, 0)
	received, err := other.Reserve(t.Context(), budget.Client{}.Flow("", nil), s.intake.LargeBytes())
	if err != nil {
		t.Fatal(err)
	}
	received(s.intake.LargeBytes())

	const large = 24 // their windows exceed package http's limit of 4 MiB
	results := make(chan error, large)
	for range large {
		go func() { results <- put(300 << 10) }()
	}
	for deadline := time.Now().Add(patience); s.intake.Waiting().Requests < large && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
	if err := put(1); err != nil {
		t.Errorf("a small put: %v", err)
	}
	other.End()
	for range large {
		if err := <-results; err != nil {
			t.Errorf("a large put: %v", err)
		}
	}
}

// The listener sends SETTINGS before package http does. curl and Node.js disconnect if the priority setting changes.
func TestHTTP2PrioritySettingDoesNotChange(t *testing.T) {
	s, _ := single(t, nil)
	c, err := net.Dial("tcp", s.ClientAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(patience))
	io.WriteString(c, http2.ClientPreface)
	frames := http2.NewFramer(c, c)
	frames.WriteSettings()
	getRoot := []byte{0x82, 0x86, 0x84} // from HPACK's static table
	frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: getRoot, EndHeaders: true, EndStream: true})
	var values []uint32
	for len(values) < 2 {
		f, err := frames.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		if f, ok := f.(*http2.SettingsFrame); ok && !f.IsAck() {
			v, _ := f.Value(http2.SettingNoRFC7540Priorities)
			values = append(values, v)
		}
	}
	if values[0] != values[1] {
		t.Errorf("the setting changes from %d to %d", values[0], values[1])
	}
}

// A client that offers HTTP/1.1 as well may begin with a gRPC call, and watch.
func TestGRPCOfClientsThatOfferHTTP1(t *testing.T) {
	ca := testcert.New(t, "ca")
	own, app := ca.Issue("server", -time.Hour, time.Hour), ca.Issue("root", -time.Hour, time.Hour)
	s, _ := single(t, func(c *Config) {
		c.TLS = TLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File, ClientAuth: true}
	})
	cfg := clientConfig(t, ca.File, &app)
	cfg.NextProtos = []string{"h2", "http/1.1"}
	if err := putOver(t, s.ClientAddr(), cfg, patience); err != nil {
		t.Fatalf("put: %v", err)
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{s.ClientAddr()}, TLS: cfg, DialOptions: []grpc.DialOption{grpc.WithUserAgent("x")}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	watch := c.Watch(t.Context(), "k", clientv3.WithRev(1))
	if w := <-watch; w.Err() != nil || len(w.Events) == 0 {
		t.Fatalf("watch: %+v", w)
	}
	if s.grpcBytes.Sent.Load() == 0 || s.grpcBytes.Received.Load() == 0 {
		t.Error("the bytes of these clients are not counted")
	}
	// The certificate names the user, as on other connections.
	enableAuth(t, c)
	if _, err := c.Put(t.Context(), "k", "v"); err != nil {
		t.Errorf("root by its certificate: %v", err)
	}
	// Such a client doesn't delay a stop.
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	start := time.Now()
	if err := s.Stop(ctx); err != nil || time.Since(start) > patience/3 {
		t.Errorf("the stop took %v: %v", time.Since(start), err)
	}
}

func enableAuth(t testing.TB, c *clientv3.Client) {
	t.Helper()
	if _, err := c.UserAdd(t.Context(), "root", "secret"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.UserGrantRole(t.Context(), "root", "root"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.AuthEnable(t.Context()); err != nil {
		t.Fatal(err)
	}
}
