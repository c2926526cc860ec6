package server

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server/internal/clientport/listener"
)

// The number and size of the values under the keys "l0" and so on. Each exceeds the budget.
const listKeys, listValue = 2, 400 << 10

// memoryRig is a server with little memory for responses. It must run in a synctest bubble.
type memoryRig struct {
	*rig
	t    *testing.T
	port *listener.MemoryListener
	keys pb.KVClient // reads at full speed
}

func newMemoryRig(t *testing.T) *memoryRig {
	t.Helper()
	port := listener.ListenInMemory(64 << 10)
	r := &memoryRig{t: t, port: port, rig: newRigAt(t, port, func(c *Config) {
		c.Limits.ResponseBytes, c.Node.Logger = 256<<10, slog.New(slog.NewTextHandler(t.Output(), nil))
	})}
	r.keys = pb.NewKVClient(r.grpcConn(reader{}))
	for i := range listKeys {
		if _, err := r.keys.Put(t.Context(), &pb.PutRequest{Key: fmt.Append(nil, "l", i), Value: make([]byte, listValue)}); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// reader says how a client reads from its connection.
type reader struct {
	perByte time.Duration
	stop    chan struct{} // if not nil, the client stops after 10 kB until this is closed
}

type readerConn struct {
	net.Conn
	reader
	read int
}

func (c *readerConn) Read(b []byte) (int, error) {
	if c.stop != nil && c.read > 10_000 {
		<-c.stop
	}
	n, err := c.Conn.Read(b)
	c.read += n
	time.Sleep(time.Duration(n) * c.perByte)
	return n, err
}

func (r *memoryRig) dial(how reader) (net.Conn, error) {
	c, err := r.port.Dial(r.t.Context())
	return &readerConn{Conn: c, reader: how}, err
}

func (r *memoryRig) grpcConn(how reader) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///rig", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return r.dial(how) }))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close() })
	return conn
}

func (r *memoryRig) httpClient(how reader, http2 bool) *http.Client {
	transport := &http.Transport{Protocols: &http.Protocols{}, DialContext: func(context.Context, string, string) (net.Conn, error) { return r.dial(how) }}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	r.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

var listRequest = &pb.RangeRequest{Key: []byte("l"), RangeEnd: []byte("m")}

const listJSON = `{"key":"bA==","range_end":"bQ=="}`

// jsonValues adds up the values in JSON responses until it has want bytes.
func jsonValues(body io.Reader, want int) (n int, err error) {
	type value struct{ Value []byte }
	for d := json.NewDecoder(body); n < want && err == nil; {
		var resp struct {
			Value  []byte
			Kvs    []value
			Result struct{ Events []struct{ Kv value } }
		}
		err = d.Decode(&resp)
		n += len(resp.Value)
		for _, kv := range resp.Kvs {
			n += len(kv.Value)
		}
		for _, e := range resp.Result.Events {
			n += len(e.Kv.Value)
		}
	}
	return n, err
}

func postForValues(path, body string, want int) func(*memoryRig, reader) error {
	return func(r *memoryRig, how reader) error {
		resp, err := r.httpClient(how, false).Post("http://rig"+path, "application/json", strings.NewReader(body))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		_, err = jsonValues(resp.Body, want)
		return err
	}
}

// largeRequests send a request with a large response, and read all of it.
var largeRequests = map[string]func(*memoryRig, reader) error{
	"gRPC": func(r *memoryRig, how reader) error {
		_, err := pb.NewKVClient(r.grpcConn(how)).Range(r.t.Context(), listRequest)
		return err
	},
	"gRPC with gzip": func(r *memoryRig, how reader) error {
		_, err := pb.NewKVClient(r.grpcConn(how)).Range(r.t.Context(), listRequest, grpc.UseCompressor(gzip.Name))
		return err
	},
	"gRPC through package http": func(r *memoryRig, how reader) error {
		c := r.httpClient(how, true)
		resp, err := c.Get("http://rig/version") // the first request decides who serves the connection
		if err != nil {
			return err
		}
		resp.Body.Close()
		m, _ := proto.Marshal(listRequest)
		resp, err = c.Post("http://rig"+pb.KV_Range_FullMethodName, "application/grpc", bytes.NewReader(append([]byte{0, 0, 0, 0, byte(len(m))}, m...)))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		_, err = io.CopyN(io.Discard, resp.Body, listKeys*listValue)
		return err
	},
	"RangeStream": func(r *memoryRig, how reader) error {
		s, err := pb.NewKVClient(r.grpcConn(how)).RangeStream(r.t.Context(), listRequest)
		for n := 0; n < listKeys && err == nil; {
			var part *pb.RangeStreamResponse
			part, err = s.Recv()
			n += len(part.GetRangeResponse().GetKvs())
		}
		return err
	},
	"watch": func(r *memoryRig, how reader) error {
		s, err := pb.NewWatchClient(r.grpcConn(how)).Watch(r.t.Context())
		if err == nil {
			create := &pb.WatchCreateRequest{Key: listRequest.Key, RangeEnd: listRequest.RangeEnd, StartRevision: 1}
			err = s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
		for n := 0; n < listKeys && err == nil; {
			var resp *pb.WatchResponse
			resp, err = s.Recv()
			n += len(resp.GetEvents())
		}
		return err
	},
	"JSON":       postForValues("/v3/kv/range", listJSON, listKeys*listValue),
	"JSON watch": postForValues("/v3/watch", `{"create_request":{"key":"bA==","range_end":"bQ==","start_revision":1}}`, listKeys*listValue),
	"console":    postForValues("/console/api/get", `{"key":"bDA="}`, listValue),
	"WebSocket": func(r *memoryRig, how reader) error {
		ctx := r.t.Context()
		s, _, err := websocket.Dial(ctx, "ws://rig/v3/kv/range", &websocket.DialOptions{HTTPClient: r.httpClient(how, false)})
		if err != nil {
			return err
		}
		defer s.CloseNow()
		s.SetReadLimit(-1)
		if err := s.Write(ctx, websocket.MessageText, []byte(listJSON)); err != nil {
			return err
		}
		_, message, err := s.Read(ctx)
		if err == nil {
			_, err = jsonValues(bytes.NewReader(message), listKeys*listValue)
		}
		return err
	},
}

func (r *memoryRig) checkReleased() {
	r.t.Helper()
	time.Sleep(time.Minute)
	if st := r.budget.Stats(); st.Used != 0 {
		r.t.Errorf("memory stays reserved: %+v", st)
	}
}

func hasReason(reasons []event.Reason, code string) bool {
	return slices.ContainsFunc(reasons, func(r event.Reason) bool { return r.Code == code })
}

func TestSlowClientKeepsItsMemory(t *testing.T) {
	for name, request := range largeRequests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newMemoryRig(t)
				var wg sync.WaitGroup
				for _, how := range []reader{{perByte: 20 * time.Microsecond}, {}} { // 50 kB a second, and full speed
					wg.Go(func() {
						if err := request(r, how); err != nil {
							t.Errorf("%+v: %v", how, err)
						}
					})
					time.Sleep(time.Second)
				}
				if !hasReason(r.Why(), "responses_waiting") {
					t.Errorf("the second request does not wait: %+v", r.budget.Stats())
				}
				wg.Wait()
				r.checkReleased()
			})
		})
	}
}

func TestStalledClientLosesItsMemory(t *testing.T) {
	for name, request := range largeRequests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newMemoryRig(t)
				stop, stalled := make(chan struct{}), make(chan error)
				go func() { stalled <- request(r, reader{stop: stop}) }()
				time.Sleep(time.Minute)
				if st := r.budget.Stats(); st.Used < listValue/2 || st.Aborted != 0 {
					t.Errorf("while nobody waits: %+v", st)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
				defer cancel()
				if _, err := r.keys.Range(ctx, listRequest); err != nil {
					t.Errorf("another client: %v", err)
				}
				close(stop)
				if err := <-stalled; err == nil || r.budget.Stats().Aborted != 1 {
					t.Errorf("the stalled client got %v; %+v", err, r.budget.Stats())
				}
				r.checkReleased()
			})
		})
	}
}

// TestLostClientLosesItsMemory: gRPC does not free what it had queued for a closed connection.
func TestLostClientLosesItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newMemoryRig(t)
		for _, closeConn := range []bool{false, true} {
			ctx, cancel := context.WithCancel(t.Context())
			conn := r.grpcConn(reader{})
			s, err := conn.NewStream(ctx, &grpc.StreamDesc{}, pb.KV_Range_FullMethodName)
			if err != nil || s.SendMsg(listRequest) != nil {
				t.Fatal(err)
			}
			if synctest.Wait(); r.budget.Stats().Used == 0 {
				t.Fatal("a response that is not read holds no memory")
			}
			if closeConn {
				conn.Close()
			}
			cancel()
			r.checkReleased()
		}
	})
}

func TestManyLoginsAllSucceed(t *testing.T) {
	r := newRig(t)
	conn, err := grpc.NewClient(r.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, auth := t.Context(), pb.NewAuthClient(conn)
	must := func(_ any, err error) {
		if err != nil {
			t.Error(err)
		}
	}
	must(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "root"}))
	must(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	must(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
	var wg sync.WaitGroup
	for end := time.Now().Add(patience); !hasReason(r.Why(), "passwords_waiting"); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("no reason says that logins wait")
		}
		if r.api.WaitingForPasswords().Requests < 8*runtime.GOMAXPROCS(0) {
			wg.Go(func() { must(auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "root"})) })
		}
	}
	if wg.Wait(); hasReason(r.Why(), "passwords_waiting") {
		t.Error("the reason outlasts the wait")
	}
}
