package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/config"
)

func TestMain(m *testing.M) {
	wording.SetProgram(wording.Serve)
	ramdisk.Use()
	debug.SetGCPercent(400) // the heap is small, so the default collects all the time
	goleak.VerifyTestMain(m)
}

// runMuster carries out one command line in this process, on the system's network.
func runMuster(env []string, args ...string) (code cmdline.ExitCode, stdout, stderr string) {
	return runOnNetwork(nil, env, args)
}

// runCommand is like runMuster, on the network of the test.
func runCommand(t testing.TB, env []string, args ...string) (code cmdline.ExitCode, stdout, stderr string) {
	return runOnNetwork(bubble.Network(t), env, args)
}

func runOnNetwork(network muster.Network, env, args []string) (code cmdline.ExitCode, stdout, stderr string) {
	var out, err bytes.Buffer
	p := &cmdline.Process{In: strings.NewReader("from standard input"), Out: &out, Err: &err, Env: environment(env), Network: network}
	code = run(p, args)
	return code, out.String(), err.String()
}

// environment returns the variables for a command. It adds those that keep `muster serve` from tuning the
// garbage collector, which would slow down all later tests.
func environment(variables []string) map[string]string {
	return config.Environment(append([]string{"GOGC=100", "GOMEMLIMIT=off"}, variables...))
}

// serveHTTP starts an HTTP server, and returns its address.
func serveHTTP(t testing.TB, handler http.HandlerFunc) string {
	t.Helper()
	l, s := bubble.Listen(t), &http.Server{Handler: handler}
	go s.Serve(l)
	t.Cleanup(func() { s.Close() })
	return l.Addr().String()
}

// answering is an HTTP endpoint with fixed answers by "METHOD path".
func answering(t testing.TB, answers map[string]string) string {
	t.Helper()
	return serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		a, ok := answers[r.Method+" "+r.URL.RequestURI()]
		if !ok {
			http.NotFound(w, r)
			return
		}
		if code, rest, found := strings.Cut(a, "|"); found {
			var n int
			fmt.Sscan(code, &n)
			w.WriteHeader(n)
			a = rest
		}
		fmt.Fprint(w, a)
	})
}

// nobody is an address that nobody listens on.
func nobody(t testing.TB) string {
	t.Helper()
	return bubble.FreeAddr(t)
}

// Building commands delays each run, and a member keeps them in memory for as long as it runs.
func TestCommandBuildsNoOtherCommands(t *testing.T) {
	all := testing.AllocsPerRun(1, func() { rootCommand(new(cmdline.Process)) })
	for _, name := range []string{"serve", "get"} {
		if one := testing.AllocsPerRun(1, func() { runMuster(nil, name, "a", "b", "c") }); one > all/2 {
			t.Errorf("parsing `muster %s` takes %v allocations, want at most half of the %v for all commands", name, one, all)
		}
	}
}

func TestCommandsAreListedByTheirNames(t *testing.T) {
	for _, group := range commandGroups() {
		for name, build := range group.commands {
			if c := build(new(cmdline.Process)); c.Name() != name {
				t.Errorf("%s is listed as %s", c.Name(), name)
			}
		}
	}
}

func TestDamagedEndpointVariable(t *testing.T) {
	if code, _, stderr := runMuster([]string{"MUSTER_ENDPOINT=10.0.0.1:2379\""}, "get", "k"); code != cmdline.ExitUsage || !strings.Contains(stderr, "MUSTER_ENDPOINT") {
		t.Errorf("exit %d, %s", code, stderr)
	}
}

func TestWrongUsageExits2AndSaysHow(t *testing.T) {
	for _, tt := range []struct{ line, says string }{
		{"serve --no-such-flag", "unknown flag: --no-such-flag"},
		{"serve extra", "unexpected argument \"extra\""},
		{"serve --election-timeout soon", "invalid argument"},
		{"serve --log-level loud", `--log-level "loud": want debug, info, warn or error`},
		{"serve --log-format xml", `--log-format "xml": want text or json`},
		{"serve --config /no/such/file", "/no/such/file"},
		{"serve --sedes a:1", "did you mean --seeds?"},
		{"serve --sedes a:1", "Run `muster serve --help`"},
		{"serve --listen-client-urls http://a:1", "add --etcd-flags"},
		{"serve -listen-peer-urls=http://a:1", "add --etcd-flags"},
		{"serve --experimental-corrupt-check-time 1m", "add --etcd-flags"},
		{"serve --config-file etcd.yaml", "add --etcd-flags"},
		{"frobnicate", `unknown command "frobnicate"`},
		{"frobnicate", "Run `muster --help`"},
		{"get", "usage is: muster get KEY"},
		{"put", "usage is: muster put KEY VALUE"},
		{"get k --limit -1", "can't be negative"},
		{"status --endpoint nowhere", `endpoint "nowhere" is not host:port`},
		{"status --output yaml", "want table or json"},
		{"status --timeout 0s", "must be greater than zero"},
		{"remove", "usage is: muster remove ID|NAME"},
		{"leave --endpoint a:1,b:2", "must have one address"},
		{"abandon-genesis", "--gone"},
		{"demo --members 0", "must be from 1 to 9"},
	} {
		code, _, stderr := runMuster(nil, strings.Fields(tt.line)...)
		if code != cmdline.ExitUsage || !strings.Contains(stderr, tt.says) || strings.Contains(stderr, "goroutine") {
			t.Errorf("muster %s: exit %d, %s; want 2 and %q", tt.line, code, stderr, tt.says)
		}
	}
}

func TestExitCodesAreDocumented(t *testing.T) {
	_, out, _ := runMuster(nil, "help", "exit-codes")
	for code, meaning := range cmdline.ExitMeanings {
		if !strings.Contains(out, fmt.Sprintf("  %d  %s\n", code, meaning)) {
			t.Errorf("exit code %d is not in %q", code, out)
		}
	}
}

func TestUnreachableEndpointSaysWhereAndWhatToDo(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		gone := nobody(t)
		for _, line := range []string{"status", "members", "why", "leave", "abandon-genesis --gone b", "remove x", "promote x", "transfer", "get k", "put k v", "del k"} {
			args := append(strings.Fields(line), "--endpoint", gone, "--timeout", "300ms")
			code, out, stderr := runCommand(t, nil, args...)
			if code != cmdline.ExitFailed || out != "" || !strings.Contains(stderr, "can't connect to a member at "+gone) || !strings.Contains(stderr, "muster serve") {
				t.Errorf("muster %s: exit %d, %q, %q", line, code, out, stderr)
			}
		}
	})
}

func TestEndpointsAreTriedInTurn(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		gone := nobody(t)
		live := answering(t, map[string]string{
			"POST /v1/members/b/remove":  `{"done":"b was removed"}`,
			"POST /v1/members/b/promote": `{"done":"b may vote"}`,
			"GET /v1/status":             "{}",
			"GET /v1/why?cluster=1":      `{"node":"a","cluster":"c","stage":"member"}`,
		})
		code, out, stderr := runCommand(t, nil, "remove", "b", "--endpoint", gone, "--endpoint", live)
		if code != cmdline.ExitOK || out != "b was removed\n" {
			t.Errorf("exit %d, %q, %q", code, out, stderr)
		}
		if code, out, stderr := runCommand(t, nil, "promote", "b", "--endpoint", live); code != cmdline.ExitOK || out != "b may vote\n" {
			t.Errorf("promote: exit %d, %q, %q", code, out, stderr)
		}
		if code, _, stderr := runCommand(t, []string{"MUSTER_ENDPOINT=" + gone + "," + live}, "why"); code != cmdline.ExitOK {
			t.Errorf("from the environment: exit %d, %q", code, stderr)
		}
		// A refusal is an answer: nobody else is asked.
		refusing := answering(t, map[string]string{"POST /v1/leave": `409|{"code":"refused","error":"leave: refused: no quorum would be left","outcome":"did_not_happen"}`})
		code, _, stderr = runCommand(t, nil, "leave", "--endpoint", refusing)
		if code != cmdline.ExitFailed || stderr != "muster: leave: refused: no quorum would be left\n" {
			t.Errorf("exit %d, %q", code, stderr)
		}
	})
}

func TestUnknownOutcomeExits4(t *testing.T) {
	e := answering(t, map[string]string{"POST /v1/members/b/remove": `504|{"code":"unknown_outcome","error":"remove: outcome unknown","outcome":"unknown"}`})
	if code, _, stderr := runMuster(nil, "remove", "b", "--endpoint", e); code != cmdline.ExitUnknown {
		t.Errorf("told so: exit %d, %q", code, stderr)
	}
	// A connection that breaks after the request was sent.
	code, _, stderr := runMuster(nil, "remove", "b", "--endpoint", serveHTTP(t, breakOff))
	if code != cmdline.ExitUnknown || !strings.Contains(stderr, "it is unknown whether") {
		t.Errorf("broken off: exit %d, %q", code, stderr)
	}
}

// breakOff closes the connection without a response, except for the request of the member's release.
func breakOff(_ http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/version" {
		panic(http.ErrAbortHandler)
	}
}

func TestPlainTextAtAPortThatSpeaksTLS(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, listener.SpeaksTLS+": use https://", http.StatusBadRequest)
	}))
	defer s.Close()
	addr := s.Listener.Addr().String()
	if code, _, stderr := runMuster(nil, "status", "--endpoint", addr); code != cmdline.ExitFailed || !strings.Contains(stderr, "--endpoint https://"+addr) {
		t.Errorf("exit %d, %q", code, stderr)
	}
}

func TestSomethingElseAtTheEndpoint(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		e := answering(t, map[string]string{"GET /v1/why?cluster=1": "<html>"})
		if code, _, stderr := runCommand(t, nil, "why", "--endpoint", e); code != cmdline.ExitFailed || !strings.Contains(stderr, "is not the client port of a member") {
			t.Errorf("exit %d, %q", code, stderr)
		}
		if code, _, stderr := runCommand(t, nil, "status", "--endpoint", e); code != cmdline.ExitFailed || !strings.Contains(stderr, "is not the client port of a member") {
			t.Errorf("exit %d, %q", code, stderr)
		}
		if code, _, stderr := runCommand(t, nil, "get", "k", "--endpoint", e, "--timeout", "2s"); code != cmdline.ExitFailed || !strings.Contains(stderr, "is not the client port of a member") {
			t.Errorf("exit %d, %q", code, stderr)
		}
	})
}

// fakeKV answers gRPC.
type fakeKV struct {
	pb.UnimplementedKVServer
	err      error
	errUntil int // puts after which err is no longer returned, if not 0
	puts     int
	last     *pb.RangeRequest
}

func (k *fakeKV) Put(_ context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	k.puts++
	if k.errUntil > 0 && k.puts > k.errUntil {
		k.err = nil
	}
	if string(r.Value) == "from standard input" {
		return &pb.PutResponse{Header: &pb.ResponseHeader{Revision: 99}}, k.err
	}
	return &pb.PutResponse{Header: &pb.ResponseHeader{Revision: 7}}, k.err
}

func (k *fakeKV) DeleteRange(_ context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	n := int64(1)
	if string(r.RangeEnd) == "l" {
		n = 3
	}
	return &pb.DeleteRangeResponse{Header: &pb.ResponseHeader{Revision: 8}, Deleted: n}, k.err
}

func (k *fakeKV) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	k.last = r
	if string(r.Key) == "none" {
		return &pb.RangeResponse{}, k.err
	}
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 9}, Count: 3, More: true, Kvs: []*mvccpb.KeyValue{
		{Key: []byte("k"), Value: []byte("a value"), CreateRevision: 2, ModRevision: 7, Version: 3},
		{Key: []byte("k\xff"), Value: []byte("two\nlines"), CreateRevision: 8, ModRevision: 8, Version: 1},
	}}, k.err
}

func servingKV(t testing.TB) (*fakeKV, string) {
	t.Helper()
	k := &fakeKV{}
	return k, serveGRPC(t, func(s *grpc.Server) { pb.RegisterKVServer(s, k) })
}

func TestKeys(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		k, e := servingKV(t)
		for _, tt := range []struct{ line, out, err string }{
			{"put k v", "written at revision 7\n", ""},
			{"put k -", "written at revision 99\n", ""},
			{"put k v --output json", "{\n  \"revision\": 7,\n  \"changed\": true\n}\n", ""},
			{"del k", "1 deleted\n", ""},
			{"del k --prefix", "3 deleted\n", ""},
			{"get none", "", "no such key\n"},
			{"get k", `KEY      VALUE         REVISION  VERSION
k        a value       7         3
"k\xff"  "two\nlines"  8         1
`, "2 of 3 keys shown\n"},
			{"get k --output json", `{
  "revision": 9,
  "count": 3,
  "more": true,
  "kvs": [
    {
      "key": "k",
      "value": "a value",
      "create_revision": 2,
      "mod_revision": 7,
      "version": 3
    },
    {
      "key": "",
      "key_base64": "a/8=",
      "value": "two\nlines",
      "create_revision": 8,
      "mod_revision": 8,
      "version": 1
    }
  ]
}
`, ""},
		} {
			code, out, stderr := runCommand(t, nil, append(strings.Fields(tt.line), "--endpoint", e)...)
			if code != cmdline.ExitOK || out != tt.out || stderr != tt.err {
				t.Errorf("muster %s: exit %d\n%s%s\nwant\n%s%s", tt.line, code, out, stderr, tt.out, tt.err)
			}
		}
		runCommand(t, nil, "get", "k", "--prefix", "--rev", "5", "--limit", "6", "--serializable", "--endpoint", e)
		if r := k.last; string(r.Key) != "k" || string(r.RangeEnd) != "l" || r.Revision != 5 || r.Limit != 6 || !r.Serializable {
			t.Errorf("get --prefix asked for %v", r)
		}
		for prefix, end := range map[string]string{"a\xfe": "a\xff", "ke\xc3": "ke\xc4", "a\uFFFD": "a\xef\xbf\xbe", "a\xff": "b", "\xff": "\x00"} {
			runCommand(t, nil, "get", prefix, "--prefix", "--endpoint", e)
			if r := k.last; string(r.Key) != prefix || string(r.RangeEnd) != end {
				t.Errorf("get --prefix %q asked for %q to %q, want %q", prefix, r.Key, r.RangeEnd, end)
			}
		}
		runCommand(t, nil, "get", "", "--prefix", "--endpoint", e)
		if r := k.last; string(r.Key) != "\x00" || string(r.RangeEnd) != "\x00" {
			t.Errorf("get of everything asked for %v", r)
		}
	})
}

// A member that was started a moment ago is not ready yet.
func TestPutWaitsForAMember(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		k, e := servingKV(t)
		k.err, k.errUntil = status.Error(codes.Unavailable, "muster: this node is in no cluster yet"), 3
		if code, out, stderr := runCommand(t, nil, "put", "k", "v", "--endpoint", e); code != cmdline.ExitOK || k.puts != 4 {
			t.Errorf("exit %d after %d puts: %s%s", code, k.puts, out, stderr)
		}
	})
}

func TestFailedWritesAreToldApart(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		for _, tt := range []struct {
			err    error
			code   cmdline.ExitCode
			says   string
			repeat bool // until --timeout ends
		}{
			{rpctypes.ErrGRPCTimeout, cmdline.ExitUnknown, "it is unknown whether", false},
			{status.Error(codes.Unavailable, "error reading from server: EOF"), cmdline.ExitUnknown, "it is unknown whether", false},
			{status.Error(codes.DeadlineExceeded, "context deadline exceeded"), cmdline.ExitUnknown, "it is unknown whether", false},
			{status.Error(codes.Internal, "muster: applied, but"), cmdline.ExitUnknown, "it is unknown whether", false},
			{rpctypes.ErrGRPCNoLeader, cmdline.ExitFailed, "no leader", true},
			{rpctypes.ErrGRPCRequestTooManyRequests, cmdline.ExitFailed, "too many requests", false},
			{rpctypes.ErrGRPCRequestTooLarge, cmdline.ExitFailed, "too large", false},
			{status.Error(codes.Unavailable, "muster: this node is in no cluster yet: waiting for c"), cmdline.ExitFailed, "muster: this node is in no cluster yet: waiting for c", true},
		} {
			k, e := servingKV(t)
			k.err = tt.err
			code, _, stderr := runCommand(t, nil, "put", "k", "v", "--endpoint", e, "--timeout", "500ms")
			if code != tt.code || !strings.Contains(stderr, tt.says) || k.puts > 1 != tt.repeat {
				t.Errorf("%v: exit %d after %d puts, %q; want %d and %q, repeated: %v", tt.err, code, k.puts, stderr, tt.code, tt.says, tt.repeat)
			}
			if code, _, stderr := runCommand(t, nil, "get", "k", "--endpoint", e, "--timeout", "500ms"); code != cmdline.ExitFailed || strings.Contains(stderr, "muster: muster:") {
				t.Errorf("%v: get: exit %d, %q", tt.err, code, stderr)
			}
		}
	})
}

// TestEndpointsAsWritten: those of etcdctl are URLs.
func TestEndpointsAsWritten(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		for args, says := range map[string]string{
			"get k --endpoint http://localhost:1/v3":  `endpoint "http://localhost:1/v3" has a path; want host:port alone`,
			"get k --endpoint http://me:pw@127.0.0.1": "has a user name",
			"get k --endpoint ::1":                    "an IPv6 address has brackets around it",
			"get k --endpoint HTTP://LocalHost:1/":    "can't connect to a member at localhost:1",
		} {
			if _, _, stderr := runCommand(t, nil, strings.Fields(args)...); !strings.Contains(stderr, says) {
				t.Errorf("muster %s: %s; want %s", args, stderr, says)
			}
		}
		if _, _, stderr := runCommand(t, []string{"MUSTER_ENDPOINT=127.0.0.1:1, http://127.0.0.1:2/\r"}, "get", "k"); !strings.Contains(stderr, "127.0.0.1:1") || !strings.Contains(stderr, "127.0.0.1:2:") {
			t.Errorf("two endpoints in a variable: %s", stderr)
		}
	})
}

// A member may open its port just after the first attempt to connect with gRPC failed,
// in time for the HTTP request that looks for the reason.
func TestPutWaitsForAPortThatOpensLate(t *testing.T) {
	kv := grpc.NewServer()
	defer kv.Stop()
	pb.RegisterKVServer(kv, &fakeKV{})
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/version" {
			fmt.Fprint(w, "{}")
			return
		}
		kv.ServeHTTP(w, r)
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	var first sync.Once
	s.Config.ConnState = func(c net.Conn, _ http.ConnState) { first.Do(func() { c.Close() }) }
	s.Start()
	defer s.Close()
	if code, _, stderr := runMuster(nil, "put", "k", "v", "--endpoint", s.URL, "--timeout", "1m"); code != cmdline.ExitOK {
		t.Errorf("exit %d: %s", code, stderr)
	}
}

func TestPutTimeoutStartsAfterTheValueIsRead(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		_, e := servingKV(t)
		const timeout = 3 * time.Second
		in, w := io.Pipe()
		go func() {
			fmt.Fprint(w, "value")
			time.Sleep(timeout)
			w.Close()
		}()
		var out bytes.Buffer
		p := &cmdline.Process{In: in, Out: &out, Err: &out, Network: bubble.Network(t)}
		if code := run(p, []string{"put", "k", "-", "--endpoint", e, "--timeout", timeout.String()}); code != cmdline.ExitOK {
			t.Errorf("exit %d: %s", code, &out)
		}
	})
}

// endless repeats its text for ever.
type endless struct {
	text string
	read int
}

func (e *endless) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = e.text[(e.read+i)%len(e.text)]
	}
	e.read += len(b)
	return len(b), nil
}

func TestEndlessInputIsRefused(t *testing.T) {
	for _, c := range []struct{ args, input, limit string }{
		{"put k", "v", "32 MiB"},
		{"txn", "v", "32 MiB"},
		{"txn", "\xff\xfe", "32 MiB"},
		{"txn", "ver(\"k\") = \"1\"\n", "500000 lines"},
		{"user add u --interactive=false", "p", "1 MiB"},
		{"token add -", "t", "1 MiB"},
	} {
		var stderr bytes.Buffer
		p := &cmdline.Process{In: &endless{text: c.input}, Out: io.Discard, Err: &stderr, Env: environment(nil)}
		code := run(p, append(strings.Fields(c.args), "--endpoint", nobody(t)))
		if code != cmdline.ExitUsage || !strings.Contains(stderr.String(), c.limit) {
			t.Errorf("%s: exit %d, %.300s", c.args, code, &stderr)
		}
	}
}
