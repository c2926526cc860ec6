package gateway

import (
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// patience is how long a test waits for what has to happen: the machine may be busy.
const patience = 30 * time.Second

// echo answers with what it was asked by.
type echo struct {
	pb.UnimplementedAuthServer
	pb.UnimplementedWatchServer
}

func (echo) Authenticate(ctx context.Context, _ *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return &pb.AuthenticateResponse{Token: strings.Join(metadata.ValueFromIncomingContext(ctx, "authorization"), " ")}, nil
}

func (echo) Watch(s grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]) error {
	for {
		r, err := s.Recv()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := s.Send(&pb.WatchResponse{Created: true, CancelReason: string(r.GetCreateRequest().GetKey())}); err != nil {
			return err
		}
	}
}

// echoLimit is how long a message to echo may be, in bytes.
const echoLimit = 64 << 10

// echoing returns the address of a gateway to echo.
func echoing(t *testing.T) (addr string) {
	t.Helper()
	in, api := NewInProcess(), grpc.NewServer()
	pb.RegisterAuthServer(api, echo{})
	pb.RegisterWatchServer(api, echo{})
	ended := make(chan error)
	go func() { ended <- api.Serve(in.Listener) }()
	g := New(in.Conn, testLimits(echoLimit), budget.NewIntake(1<<20, math.MaxInt64))
	s := http.Server{Handler: g}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { s.Serve(l); ended <- nil }()
	t.Cleanup(func() {
		g.Close()
		s.Close()
		in.Close()
		api.Stop()
		<-ended
		<-ended
		g.Wait()
	})
	return l.Addr().String()
}

func TestGatewayPassesTokensAndStreams(t *testing.T) {
	addr := echoing(t)
	if code, got := post(t, addr, "/v3/auth/authenticate", `{}`, "Authorization", "the-token"); code != 200 || got != `{"token":"the-token"}` {
		t.Errorf("%d %s", code, got)
	}
	if code, got := post(t, addr, "/v3/watch", `{"create_request":{"key":"YQ=="}}{"create_request":{"key":"Yg=="}}`); code != 200 ||
		got != `{"result":{"created":true,"cancel_reason":"a"}}`+"\n"+`{"result":{"created":true,"cancel_reason":"b"}}`+"\n" {
		t.Errorf("%d %s", code, got)
	}
}

var blanks = regexp.MustCompile(`([,:]) (["{])`) // package protojson adds them in some builds and not in others

// post returns the response to a request in JSON. header holds names and values in turn.
func post(t *testing.T, addr, path, body string, header ...string) (int, string) {
	t.Helper()
	req, err := http.NewRequest("POST", "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, blanks.ReplaceAllString(string(b), "$1$2")
}

// socket is a client's WebSocket.
type socket struct {
	*websocket.Conn
	t *testing.T
}

// opened opens a WebSocket. header holds names and values in turn.
func opened(t *testing.T, url string, header ...string) *socket {
	t.Helper()
	o := &websocket.DialOptions{HTTPHeader: http.Header{}}
	for i := 0; i+1 < len(header); i += 2 {
		if header[i] == "Sec-WebSocket-Protocol" {
			o.Subprotocols = strings.Split(header[i+1], ",")
		} else {
			o.HTTPHeader.Set(header[i], header[i+1])
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c, _, err := websocket.Dial(ctx, url, o) //nolint:bodyclose // Dial sees to it
	if err != nil {
		t.Fatal(err)
	}
	c.SetReadLimit(-1)
	t.Cleanup(func() { c.CloseNow() })
	return &socket{c, t}
}

func (s *socket) say(text string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	if err := s.Write(ctx, websocket.MessageText, []byte(text)); err != nil {
		s.t.Fatalf("sending %.100s: %v", text, err)
	}
}

// hear returns the next message, or the code that the WebSocket was closed with.
func (s *socket) hear() string {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	_, b, err := s.Read(ctx)
	if code := websocket.CloseStatus(err); code != -1 {
		return fmt.Sprint(int(code))
	}
	if err != nil {
		return err.Error()
	}
	return blanks.ReplaceAllString(string(b), "$1$2")
}

func (s *socket) hears(want ...string) {
	s.t.Helper()
	for i, w := range want {
		if got := s.hear(); got != w {
			s.t.Errorf("message %d:\n%s, want\n%s", i, got, w)
		}
	}
}

func TestWebSocketMessageLimits(t *testing.T) {
	addr := echoing(t)
	c := opened(t, "ws://"+addr+"/v3/watch")
	c.say(`{"create_request":{"key":"` + strings.Repeat("A", echoLimit-40) + `"}}`)
	if got := c.hear(); len(got) < echoLimit/2 {
		t.Errorf("a message of nearly the limit: %.100s", got)
	}
	c.say(`{"create_request":{"key":"` + strings.Repeat("A", echoLimit) + `"}}`)
	c.hears("1009")
	c = opened(t, "ws://"+addr+"/v3/watch")
	long := strings.Repeat(`{"create_request":{"key":"`+strings.Repeat("A", 1<<10)+`"}}`, 50)
	go c.Write(t.Context(), websocket.MessageText, []byte(long+strings.Repeat(" ", echoLimit+1-len(long))))
	for last := ""; last != "1009"; {
		if last = c.hear(); !strings.HasPrefix(last, `{"result":`) && last != "1009" {
			t.Fatalf("requests that are longer together than a message may be: %.100s", last)
		}
	}
}

// Browsers let pages set no other headers.
func TestWebSocketTokens(t *testing.T) {
	addr := echoing(t)
	for _, tt := range []struct {
		header      []string
		protocol    string
		wantedToken string
	}{
		{[]string{"Sec-WebSocket-Protocol", "Bearer, the-token"}, "Bearer", `{"token":"Bearer the-token"}`},
		{[]string{"Sec-WebSocket-Protocol", "Bearer,the-token"}, "Bearer", `{"token":"Bearer the-token"}`},
		{[]string{"Sec-WebSocket-Protocol", "other"}, "", `{}`},
		{[]string{"Sec-WebSocket-Protocol", "Bearer, the-token", "Cookie", "token=another"}, "Bearer", `{"token":"Bearer another"}`},
		{[]string{"Authorization", "the-token"}, "", `{}`}, // as in etcd
		{nil, "", `{}`},
	} {
		c := opened(t, "ws://"+addr+"/v3/auth/authenticate", tt.header...)
		c.say(`{}`)
		if c.Subprotocol() != tt.protocol {
			t.Errorf("%v: subprotocol %q", tt.header, c.Subprotocol())
		}
		c.hears(tt.wantedToken, "1000")
	}
}
