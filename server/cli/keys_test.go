package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// shell runs commands against one endpoint.
type shell struct {
	t        testing.TB
	endpoint string
}

// run runs a command line with input, and returns its output. It fails the test if the exit code differs.
func (s shell) run(want cmdline.ExitCode, input, line string) string {
	s.t.Helper()
	var out, stderr bytes.Buffer
	p := &cmdline.Process{In: strings.NewReader(input), Out: &out, Err: &stderr, Network: bubble.Network(s.t)}
	p.Env = map[string]string{"ETCDCTL_ENDPOINTS": s.endpoint, "ETCDCTL_COMMAND_TIMEOUT": "1m"}
	args := strings.Fields(line)
	for i := range args {
		args[i] = strings.Trim(args[i], "'")
	}
	if code := run(p, args); code != want {
		s.t.Errorf("muster %s: exit %d, want %d: %s", line, code, want, &stderr)
	}
	return out.String()
}

func (s shell) want(input, line, want string) {
	s.t.Helper()
	if got := s.run(cmdline.ExitOK, input, line); got != want {
		s.t.Errorf("muster %s: printed %.200q, want %q", line, got, want)
	}
}

// writerFunc is an io.Writer.
type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func TestValuesAreEscapedUnlessAskedForRaw(t *testing.T) {
	t.Parallel()
	s := shell{t, servingAlone(t)}
	const key, value = "k\x1b", "\x00\xff\r\n"
	s.want(value, "put "+key, "written at revision 2\n")
	s.want("", "get "+key+" --raw", value)
	s.want("", "get "+key+" --print-value-only", value+"\n")
	s.want("", "get k --prefix --keys-only", `"k\x1b"`+"\n")
	s.want("", "get k --prefix --count-only", "1\n")
	if got, want := s.run(cmdline.ExitFailed, "", "watch k --prefix --rev 1 -- false"), "PUT\n"+`"k\x1b"`+"\n"+`"\x00\xff\r\n"`+"\n"; got != want {
		t.Errorf("watch has printed %q, want %q", got, want)
	}
	s.want("", "role add r\x1b", `Role r\x1b created`+"\n")
	s.run(cmdline.ExitFailed, "", "get missing --raw")
	for _, line := range []string{
		"put k", "put k v --ttl 0", "put k v --ttl 1.5s", "put k v --ttl 5 --lease 1", "put k v --lease x", "del '' --prefix",
		"get k --prefix --raw", "get k -o json -w simple", "watch", "watch k --", "user add u", "user add u:", "lock ''",
	} {
		s.run(cmdline.ExitUsage, "", line)
	}
	s.want("", "get '' --from-key --count-only", "1\n")
}

func TestPutWithTTLLeavesOneLease(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		s := shell{t, servingAlone(t)}
		s.run(cmdline.ExitFailed, "", "put missing --ignore-value --ttl 600")
		s.want("", "lease list", "found 0 leases\n")
		lease := strings.Fields(s.run(cmdline.ExitOK, "", "put k v --ttl 10m"))[6]
		if out := s.run(cmdline.ExitOK, "", "lease timetolive --keys "+lease); !strings.Contains(out, "TTL(600s)") || !strings.Contains(out, "[k]") {
			t.Errorf("timetolive has printed %q", out)
		}
		s.want(`lease("k") = "`+lease+"\"\n\n\n\n", "txn", "SUCCESS\n")
	})
}

func TestLargeListsAreStreamedAtOneRevision(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		s := shell{t, servingAlone(t)}
		const large, small, size = 4, 20, 600_000
		for i := range large + small {
			value := "v"
			if i < large {
				value = strings.Repeat("v", size)
			}
			s.run(cmdline.ExitOK, value, fmt.Sprintf("put k%02d", i))
		}
		if n := len(s.run(cmdline.ExitOK, "", "get k --prefix")); n > large*size+100*(large+small) {
			t.Errorf("the table has %d bytes", n)
		}
		for i, format := range []string{"-o", "-w"} {
			var out bytes.Buffer
			p := &cmdline.Process{Network: bubble.Network(t), Err: io.Discard, Out: writerFunc(func(b []byte) (int, error) {
				if out.Len() == 0 {
					s.want("", fmt.Sprint("del k2", i), "1 deleted\n")
				}
				return out.Write(b)
			})}
			code := run(p, []string{"get", "k", "--prefix", format, "json", "--endpoint", s.endpoint, "--timeout", "1m"})
			var got struct {
				Count int
				KVs   []json.RawMessage
			}
			err := json.Unmarshal(out.Bytes(), &got)
			if code != cmdline.ExitOK || err != nil || got.Count != large+small-i || len(got.KVs) != got.Count {
				t.Errorf("%s json: exit %d, %d of %d keys, %v", format, code, len(got.KVs), got.Count, err)
			}
		}
	})
}

// serveGRPC starts a server with the services that register adds, and returns its address.
func serveGRPC(t testing.TB, register func(*grpc.Server), options ...grpc.ServerOption) string {
	t.Helper()
	l, s := bubble.Listen(t), grpc.NewServer(options...)
	register(s)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return l.Addr().String()
}

// breakingKV has the keys a to c at revision 9. Its streams break after one key, and its puts fail with putErr.
type breakingKV struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	putErr error
	puts   atomic.Int32
}

var errBroken = status.Error(codes.Unavailable, "error reading from server: EOF")

func (k *breakingKV) serve(t testing.TB) string {
	return serveGRPC(t, func(s *grpc.Server) { pb.RegisterKVServer(s, k); pb.RegisterWatchServer(s, k) })
}

func (k *breakingKV) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) {
	k.puts.Add(1)
	return &pb.PutResponse{}, k.putErr
}

func (k *breakingKV) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 9}, Count: 3}, nil
}

func (k *breakingKV) RangeStream(r *pb.RangeRequest, out pb.KV_RangeStreamServer) error {
	if r.Revision != 9 {
		return errors.New("the revision is not fixed")
	}
	key := r.Key[0] + byte(len(r.Key)-1)
	if key == 'y' {
		return rpctypes.ErrGRPCCompacted
	}
	part := &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Key: []byte{key}}}}
	if key == 'c' || r.Limit == 1 {
		part.Header = &pb.ResponseHeader{}
	}
	out.Send(&pb.RangeStreamResponse{RangeResponse: part})
	return errBroken
}

// Watch sends an event for the revisions 10 and 11, progress up to 20, and then reports a compaction.
func (k *breakingKV) Watch(stream pb.Watch_WatchServer) error {
	req, _ := stream.Recv()
	stream.Send(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 9}, Created: true})
	switch from := req.GetCreateRequest().GetStartRevision(); from {
	case 0:
	case 10, 11, 21:
		event := &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("k"), Value: fmt.Append(nil, from), ModRevision: from}}
		stream.Send(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 30}, Events: []*mvccpb.Event{event}})
	case 12:
		stream.Send(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 20}, WatchId: -1})
	default:
		stream.Send(&pb.WatchResponse{Canceled: true, CompactRevision: 25})
	}
	return errBroken
}

func TestBrokenStreamsContinueWhereTheyWere(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		s := shell{t, new(breakingKV).serve(t)}
		s.want("", "get a z --keys-only", "a\nb\nc\n")
		s.want("", "get a z --keys-only --limit 2", "a\nb\n")
		s.run(cmdline.ExitFailed, "", "get a z --order descend")
		if got, want := s.run(cmdline.ExitFailed, "", "watch k"), "PUT\nk\n10\nPUT\nk\n11\nPUT\nk\n21\n"; got != want {
			t.Errorf("watch has printed %q, want %q", got, want)
		}
	})
}

func TestGetSaysThatACompactionHasCutItsListShort(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		var stderr bytes.Buffer
		p := &cmdline.Process{Out: new(bytes.Buffer), Err: &stderr, Network: bubble.Network(t)}
		code := run(p, []string{"get", "x", "z", "--endpoint", new(breakingKV).serve(t)})
		if code != cmdline.ExitFailed || !strings.Contains(stderr.String(), "incomplete, because revision 9 was compacted") {
			t.Errorf("exit %d: %s", code, &stderr)
		}
	})
}

func TestOnlyARefusedWriteGoesToTheNextEndpoint(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		for _, tt := range []struct {
			err  error
			code cmdline.ExitCode
			next int32
		}{{rpctypes.ErrGRPCNoLeader, cmdline.ExitOK, 1}, {rpctypes.ErrGRPCTimeout, cmdline.ExitUnknown, 0}, {errBroken, cmdline.ExitUnknown, 0}} {
			first, next := &breakingKV{putErr: tt.err}, &breakingKV{}
			shell{t, first.serve(t) + "," + next.serve(t)}.run(tt.code, "", "put k v")
			if first.puts.Load() != 1 || next.puts.Load() != tt.next {
				t.Errorf("%v: the endpoints got %d and %d puts", tt.err, first.puts.Load(), next.puts.Load())
			}
		}
	})
}

// leaderlessAuth is the Auth service of a member without a leader.
type leaderlessAuth struct{ pb.UnimplementedAuthServer }

func (leaderlessAuth) AuthStatus(context.Context, *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	return nil, rpctypes.ErrGRPCNoLeader
}

// If the timeout ended one of many attempts, the outcome of the write would be unknown.
func TestWriteIsNotRepeatedWithoutALeader(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		kv := &breakingKV{putErr: rpctypes.ErrGRPCNoLeader}
		endpoint := serveGRPC(t, func(s *grpc.Server) { pb.RegisterKVServer(s, kv); pb.RegisterAuthServer(s, leaderlessAuth{}) })
		shell{t, endpoint}.run(cmdline.ExitFailed, "", "put k v --timeout 4s")
		if n := kv.puts.Load(); n != 1 {
			t.Errorf("the put was sent %d times", n)
		}
	})
}

func TestVariablesOfEtcdctl(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		e, gone := servingAlone(t), nobody(t)
		guard(t, e)
		for _, tt := range []struct {
			env, line string
			code      cmdline.ExitCode
			says      string
		}{
			{"ETCDCTL_USER=root ETCDCTL_PASSWORD=root", "user list", cmdline.ExitOK, "ann\nroot\n"},
			{"ETCDCTL_PASSWORD=root", "--user root user get ann", cmdline.ExitOK, "User: ann"},
			{"ETCDCTL_USER=ann ETCDCTL_PASSWORD=ann", "user list --user root:root", cmdline.ExitOK, "ann"},
			{"ETCDCTL_USER=ann ETCDCTL_PASSWORD=ann MUSTER_USER=root:root", "user list", cmdline.ExitOK, "ann"},
			{"ETCDCTL_USER=ann:ann", "watch k", cmdline.ExitFailed, "muster: etcdserver: permission denied"},
			{"ETCDCTL_ENDPOINTS=" + gone + " MUSTER_ENDPOINT=" + e, "status", cmdline.ExitOK, "leader"},
			{"ETCDCTL_ENDPOINTS=" + gone, "--debug --endpoints " + e + " status", cmdline.ExitOK, "leader"},
			{"ETCDCTL_WRITE_OUT=json", "status", cmdline.ExitOK, `"members"`},
			{"ETCDCTL_WRITE_OUT=json", "status -o table", cmdline.ExitOK, "NAME"},
			{"ETCDCTL_DIAL_TIMEOUT=soon", "status", cmdline.ExitUsage, "ETCDCTL_DIAL_TIMEOUT"},
			{"ETCDCTL_CACERT=/no/such/file", "status", cmdline.ExitUsage, "/no/such/file"},
			{"ETCDCTL_CACERT=/no/such/file", "version", cmdline.ExitOK, "muster"},
		} {
			env := append([]string{"ETCDCTL_API=3", "ETCDCTL_ENDPOINTS=http://" + e, "ETCDCTL_COMMAND_TIMEOUT=1m"}, strings.Fields(tt.env)...)
			if code, out, stderr := runCommand(t, env, strings.Fields(tt.line)...); code != tt.code || !strings.Contains(out+stderr, tt.says) {
				t.Errorf("%s muster %s: exit %d, %s%s; want %d and %q", tt.env, tt.line, code, out, stderr, tt.code, tt.says)
			}
		}
	})
}

// The lines are those of docs/operate/security.md, with passwords in place of the prompts.
func TestUsersAndRolesAsDocumented(t *testing.T) {
	t.Parallel()
	s := shell{t, servingAlone(t)}
	s.run(cmdline.ExitFailed, "", "auth enable")
	s.want("\ufeffsecret\r\n", "user add root", "User root created\n")
	s.want("", "auth enable", "Authentication Enabled\n")
	s.want("", "--user root:secret role add app", "Role app created\n")
	s.want("", "--user root:secret role grant-permission app --prefix readwrite app/", "Role app updated\n")
	s.want("pw", "--user root:secret user add ann", "User ann created\n")
	s.want("", "--user root:secret user grant-role ann app", "Role app is granted to user ann\n")
	s.run(cmdline.ExitOK, "", "--user ann:pw put app/color green")
	s.run(cmdline.ExitFailed, "", "--user ann:pw put color green")
	s.run(cmdline.ExitOK, "", "--user ann:pw lock app/lock true")
}
