package server

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// rank is how much a caller may do in a cluster with users. Each rank includes the lower ones.
type rank int

const (
	stranger rank = iota // at the address with TLS, without valid credentials
	visitor              // at the plain address, without valid credentials
	user                 // without a permission for the key "secret"
	root
)

// mayAsk lists the lowest rank for each request that root is not the only one to get. It repeats the table of
// routes on purpose: to open a route, somebody must change both.
var mayAsk = map[rank]string{
	stranger: `GET /health, GET /livez, GET /livez/{check}, GET /readyz, GET /readyz/{check}, GET /version,
		GET /console, GET /console/{$}, GET /console/{file}, Health/Check, Health/List, Health/Watch`,
	visitor: `GET /v1/status, GET /v1/why, GET /v1/disk, GET /v1/events, GET /v1/plan, GET /v1/policy, GET /v1/recover,
		GET /v1/trust/authorities, GET /v1/backup, GET /v1/migration, GET /metrics, GET /console/api/cluster,
		Auth/AuthStatus, ServerReflection/ServerReflectionInfo`,
	user: `POST /console/api/session, POST /console/api/list, POST /console/api/lease, Cluster/MemberList, Maintenance/Status,
		Lease/LeaseGrant, Lease/LeaseRevoke, Lease/LeaseTimeToLive, Lease/LeaseKeepAlive, Lease/LeaseLeases, POST /v1/trust/renew,
		GET /v1/quotas`,
}

// mayAskNewNode lists what a node in no cluster also serves at its plain address. None of it concerns a cluster.
const mayAskNewNode = "POST /v1/abandon-genesis, POST /v1/backup/start-empty, POST /v1/recover, Maintenance/Status"

func listed(list, request string) bool {
	return slices.ContainsFunc(strings.Split(list, ","), func(item string) bool { return strings.TrimSpace(item) == request })
}

func lowestRank(request string) rank {
	for r, list := range mayAsk {
		if listed(list, request) {
			return r
		}
	}
	return root
}

// memberStates bring a node of a cluster with users into a state, and return it.
var memberStates = map[string]func(c *virtualCluster) *Server{
	"ready": func(c *virtualCluster) *Server { return c.servers["n3"] },
	"blank": func(c *virtualCluster) *Server {
		return c.start("n4", func(n *muster.Config) { n.Seeds, n.JoinOnly = []string{"nobody:2380"}, true })
	},
	"founding": func(c *virtualCluster) *Server {
		founders := func(n *muster.Config) { n.Seeds, n.Cluster = []string{"n4:2380", "n5:2380", "nobody:2380"}, "other" }
		c.start("n5", founders)
		return c.start("n4", founders)
	},
	"joining": func(c *virtualCluster) *Server {
		c.stop("n2", "n3")
		time.Sleep(5 * time.Second)
		s := c.start("n4", nil)
		time.Sleep(5 * time.Second)
		return s
	},
	"catching up": func(c *virtualCluster) *Server {
		s := c.start("n4", nil)
		eventually.True(c.t, "n4 is added", func() bool { return !s.Status().ClusterID.IsZero() })
		c.t.Cleanup(func() {
			if applied := s.Status().Applied; applied > 0 {
				c.t.Errorf("n4 has got its snapshot too early, and has applied the index %d", applied)
			}
		})
		return s
	},
	"restarted while it catches up": func(c *virtualCluster) *Server {
		s := c.start("n4", nil)
		eventually.True(c.t, "n4 is added", func() bool { return !s.Status().ClusterID.IsZero() })
		c.stop("n1", "n2", "n3", "n4")
		return c.start("n4", nil)
	},
	"wiped": func(c *virtualCluster) *Server {
		c.stop("n3")
		c.must(nil, os.RemoveAll(c.dataDir("n3")))
		return c.start("n3", nil)
	},
	"repairing": func(c *virtualCluster) *Server {
		c.stop("n1", "n2", "n3")
		c.must(nil, filepath.WalkDir(c.dataDir("n3"), func(path string, _ os.DirEntry, err error) error {
			if info, _ := os.Stat(path); err == nil && !info.IsDir() && filepath.Dir(path) != c.dataDir("n3") {
				err = os.WriteFile(path, []byte(strings.Repeat("damaged!", 1000)), 0o600)
			}
			return err
		}))
		s := c.start("n3", nil)
		eventually.True(c.t, "n3 waits for a repair", func() bool {
			return slices.ContainsFunc(s.Why(), func(r event.Reason) bool { return strings.HasPrefix(r.Code, "damage_needs") })
		})
		return s
	},
	"restored": func(c *virtualCluster) *Server {
		file := filepath.Join(c.dir, "snapshot")
		c.must(snapshot.SaveAs(c.t.Context(), c.servers["n1"].store, file, "snapshot", snapshot.SaveOptions{}))
		c.must(Restore(file, c.dataDir("n4"), RestoreOptions{Name: "n4"}))
		return c.start("n4", func(n *muster.Config) { n.Seeds = []string{"n4:2380", "nobody:2380"} })
	},
	"removed without its knowledge": func(c *virtualCluster) *Server {
		c.must(nil, c.servers["n1"].Transfer(c.t.Context(), c.servers["n1"].Status().Self.ID))
		c.net.Partition([]string{"n1", "n2"}, []string{"n3", "client"})
		c.must(nil, c.servers["n1"].RemoveBelowFloor(c.t.Context(), c.servers["n3"].Status().Self.ID))
		return c.servers["n3"]
	},
	"removed": func(c *virtualCluster) *Server {
		c.must(nil, c.servers["n1"].RemoveBelowFloor(c.t.Context(), c.servers["n3"].Status().Self.ID))
		<-c.servers["n3"].node.Done()
		return c.servers["n3"]
	},
	"closing its store": func(c *virtualCluster) *Server { return c.removeWithSlowClose(nil) },
	"without a quorum": func(c *virtualCluster) *Server {
		c.stop("n1", "n2")
		time.Sleep(5 * time.Second)
		return c.servers["n3"]
	},
	"restarted without a quorum": func(c *virtualCluster) *Server {
		c.stop("n1", "n2", "n3")
		return c.start("n3", nil)
	},
}

// In no state does a member serve a request to a caller whom its cluster would refuse. A ready member refuses
// nobody else, and root can always ask a running node what it waits for.
func TestEveryRequestInEveryState(t *testing.T) {
	depth.NoRace(t)
	for state, reach := range memberStates {
		t.Run(state, func(t *testing.T) {
			if !listed("ready, catching up, closing its store", state) {
				depth.Slow(t)
			}
			t.Parallel()
			bubble.Run(t, func(t *testing.T) {
				c := newVirtualCluster(t)
				c.enableAuth()
				callers := c.callers()
				s := reach(c)
				for _, from := range callers {
					wasNew := s.Status().ClusterID.IsZero()
					for request, got := range c.askEverything(from, s) {
						allowed := from.rank >= lowestRank(request) || wasNew && from.rank >= visitor && listed(mayAskNewNode, request)
						switch {
						case !allowed && got.outcome == served:
							t.Errorf("%s is served to %s: %.200s", request, from.name, got.text)
						case state == "ready" && allowed && got.outcome == refused && !mayRefuseAnyone(request):
							t.Errorf("%s is refused to %s: %.200s", request, from.name, got.text)
						case request == "GET /v1/why" && from.name == "the token" && state != "removed" && got.outcome != served:
							t.Errorf("root can't ask why: %s", got.text)
						}
					}
				}
			})
		})
	}
}

// mayRefuseAnyone reports whether a request needs more than a rank: the right password, or a certain kind of credentials.
func mayRefuseAnyone(request string) bool {
	return listed("Auth/Authenticate, Auth/AuthStatus, POST /console/api/sign-in, POST /v1/trust/renew", request)
}

// A member that was stopped while authentication was enabled must not serve the keys before it has caught up.
func TestRestartedMemberAsksTheLeaderAboutUsers(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := newVirtualCluster(t)
		c.stop("n3")
		eventually.True(c.t, "a leader is elected", func() bool { return c.servers["n1"].Ready(t.Context()) == nil })
		c.enableAuth()
		c.net.Partition([]string{"n1", "n2"}, []string{"n3", "client"})
		s := c.start("n3", nil)
		defer time.AfterFunc(150*time.Millisecond, c.net.Heal).Stop()
		for request, got := range c.askEverything(caller{name: "anonymous", rank: visitor}, s) {
			if lowestRank(request) == root && got.outcome == served && !listed("POST /v1/abandon-genesis, POST /v1/backup/start-empty, POST /v1/recover", request) {
				t.Errorf("%s is served: %.200s", request, got.text)
			}
		}
	})
}

// A restarted member that can't catch up serves its own data only while the cluster's users are still the same.
func TestMemberThatCannotCatchUp(t *testing.T) {
	depth.Slow(t)
	for usersChanged, want := range map[bool]outcome{false: served, true: unavailable} {
		bubble.Run(t, func(t *testing.T) {
			c, anonymous := newVirtualCluster(t), caller{rank: visitor}
			c.stop("n3")
			time.Sleep(5 * time.Second)
			keys, value := pb.NewKVClient(c.dial(anonymous, "n1")), make([]byte, 1<<20)
			rand.Read(value)
			for range 12 { // so that n3 needs a snapshot
				c.must(keys.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: value}))
				time.Sleep(time.Second)
			}
			if usersChanged {
				c.enableAuth()
			}
			s := c.start("n3", nil)
			eventually.True(c.t, "n3 knows the leader", func() bool { return s.Status().Leader != 0 })
			time.Sleep(2 * time.Second)
			if got := c.call(anonymous, c.dial(anonymous, "n3"), "etcdserverpb.KV", "Range"); got.outcome != want {
				t.Errorf("the users have changed: %v; the response is %d, %.100s", usersChanged, got.outcome, got.text)
			}
		})
	}
}

// A client may send the start of a request while it has a permission, and the rest when it has lost it.
func TestPermissionIsCheckedWhenTheRequestIsComplete(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := newVirtualCluster(t)
		anonymous := caller{rank: visitor}
		body, sendBody := io.Pipe()
		var sent sync.WaitGroup
		sent.Go(func() {
			req, _ := http.NewRequest(http.MethodPost, "http://n1:2479/v1/policy", body)
			if got := c.send(c.httpClient(anonymous), req); got.outcome != refused {
				t.Errorf("the policy: %+v", got)
			}
		})
		desc := &grpc.StreamDesc{ServerStreams: true}
		stream, err := c.dial(anonymous, "n1").NewStream(t.Context(), desc, pb.Maintenance_Snapshot_FullMethodName)
		c.must(nil, err)
		c.must(io.WriteString(sendBody, "{"))
		time.Sleep(time.Second)

		c.enableAuth()
		c.must(io.WriteString(sendBody, `"settings":{"target-voters":"5"}}`))
		sendBody.Close()
		sent.Wait()
		c.must(nil, stream.SendMsg(&pb.SnapshotRequest{}))
		if err := stream.RecvMsg(&pb.SnapshotResponse{}); !errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
			t.Errorf("the snapshot: %v", err)
		}
	})
}

// Enabling authentication closes the plain addresses of all members, even of one that is down.
func TestAuthenticationEndsWhatAnonymousCallersGotAtAnyMember(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := newVirtualCluster(t)
		token := muster.NewToken(0)
		info, _ := muster.ParseToken(token)
		req, _ := http.NewRequest(http.MethodPost, "http://n3:2479/v1/trust/tokens", strings.NewReader(`{"token":"`+token+`"}`))
		if got := c.send(c.httpClient(caller{}), req); !strings.HasPrefix(got.text, "200") {
			t.Fatal(got.text)
		}
		c.stop("n3")
		time.Sleep(5 * time.Second)
		c.enableAuth()
		eventually.True(c.t, "the token is revoked", func() bool {
			return slices.ContainsFunc(c.servers["n1"].authority.Trust().Tokens, func(t pki.TokenInfo) bool { return t.ID == info.ID && t.Revoked })
		})
	})
}

// Before a cluster exists, its configured root password already protects the founding.
func TestRootPasswordProtectsTheFounding(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := newVirtualCluster(t)
		c.rootPassword = "configured"
		c.start("n4", func(n *muster.Config) { n.Seeds, n.Cluster = []string{"n4:2380", "nobody:2380"}, "other" })
		for password, want := range map[string]outcome{"": refused, "wrong": refused, "configured": served} {
			req, _ := http.NewRequest(http.MethodPost, "http://n4:2479/v1/abandon-genesis?gone=x", nil)
			if password != "" {
				req.SetBasicAuth("root", password)
			}
			if got := c.send(c.httpClient(caller{}), req); got.outcome != want {
				t.Errorf("with the password %q: %+v", password, got)
			}
		}
	})
}

// caller is a kind of client.
type caller struct {
	name  string
	rank  rank
	tls   *tls.Config // nil: the client uses the plain address
	basic string      // user:password, for the routes that accept it
	token string      // a login token, for all other requests
}

// callers returns every kind of caller. Root comes last, because it changes the cluster.
func (c *virtualCluster) callers() []caller {
	withToken, err := private.TokenTLS(c.token)
	c.must(nil, err)
	anonymous := &tls.Config{InsecureSkipVerify: true}
	return []caller{
		{name: "an anonymous client with TLS", rank: stranger, tls: anonymous},
		{name: "a wrong password with TLS", rank: stranger, tls: anonymous, basic: "root:wrong", token: "wrong.1"},
		{name: "the certificate of an unknown user", rank: stranger, tls: c.certificate("eve")},
		{name: "an anonymous client", rank: visitor},
		{name: "a wrong password", rank: visitor, basic: "root:wrong", token: "wrong.1"},
		{name: "a user's password", rank: user, basic: "ann:ann", token: c.login("ann")},
		{name: "a user's password with TLS", rank: user, tls: anonymous, basic: "ann:ann", token: c.login("ann")},
		{name: "a user's certificate", rank: user, tls: c.certificate("ann")},
		{name: "root's certificate", rank: root, tls: c.certificate("root")},
		{name: "the token", rank: root, tls: withToken},
		{name: "root's password", rank: root, basic: "root:root", token: c.login("root")},
	}
}

type outcome int

const (
	served      outcome = iota // the request has passed the checks, even if its handler has then failed
	refused                    // the caller lacks credentials or a permission
	unavailable                // the member can't decide
)

type response struct {
	outcome outcome
	text    string
}

// secretKey is the key "secret" in JSON.
var secretKey = `"` + base64.StdEncoding.EncodeToString([]byte("secret")) + `"`

// askEverything sends a request to each route and each gRPC method of s, all at once.
func (c *virtualCluster) askEverything(from caller, s *Server) map[string]response {
	host := s.cfg.Node.Name
	client, conn := c.httpClient(from), c.dial(from, host)
	requests := map[string]func() response{}
	for _, section := range route.Sections {
		for _, r := range section.Routes {
			requests[r.Pattern] = func() response { return c.send(client, httpRequest(from, host, r)) }
		}
	}
	for service, info := range s.grpc.GetServiceInfo() {
		for _, m := range info.Methods {
			requests[service[strings.LastIndex(service, ".")+1:]+"/"+m.Name] = func() response { return c.call(from, conn, service, m.Name) }
		}
	}
	if from.rank == root {
		delete(requests, "Auth/AuthDisable")
		delete(requests, "Election/Observe") // it watches with etcd's client, which stops the virtual clock
		if from.tls != nil {
			delete(requests, "POST /v1/trust/retire") // it would end the caller's certificate
		}
		delete(requests, "POST /v1/trust/certificates/revoke-all") // it would end those of all callers
	}
	var mu sync.Mutex
	var group sync.WaitGroup
	responses := map[string]response{}
	for request, send := range requests {
		group.Go(func() {
			got := send()
			mu.Lock()
			defer mu.Unlock()
			responses[request] = got
		})
	}
	group.Wait()
	return responses
}

func httpRequest(from caller, host string, r route.Route) *http.Request {
	method, path, ok := strings.Cut(r.Pattern, " ")
	if !ok {
		method, path = http.MethodGet, r.Pattern
	}
	if r.Permission == route.AsRPC {
		method, path = http.MethodPost, path+"kv/range"
	}
	path = strings.NewReplacer("{$}", "", "{id}", "x", "{serial}", "x", "{check}", "process", "{file}", "index.html").Replace(path)
	url := "http://" + host + ":2479" + path
	if from.tls != nil {
		url = "https://" + host + ":2379" + path
	}
	req, _ := http.NewRequest(method, url, strings.NewReader(`{"key":`+secretKey+`,"serializable":true}`))
	if name, password, ok := strings.Cut(from.basic, ":"); ok && r.Via == "" {
		req.SetBasicAuth(name, password)
	} else if from.token != "" {
		req.Header.Set("Authorization", from.token)
	}
	return req
}

func (c *virtualCluster) httpClient(from caller) *http.Client {
	transport := &http.Transport{
		TLSClientConfig: from.tls.Clone(), ForceAttemptHTTP2: true, MaxConnsPerHost: 8,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return c.net.Node("client").Dial(ctx, addr)
		},
	}
	c.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: 5 * time.Second}
}

// isRefusal reports whether the text is that of an error of etcd for a caller without a permission.
func isRefusal(text string) bool {
	return slices.ContainsFunc([]error{
		rpctypes.ErrPermissionDenied, rpctypes.ErrUserEmpty, rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthFailed,
	}, func(err error) bool { return strings.Contains(text, err.Error()) })
}

func (c *virtualCluster) send(client *http.Client, req *http.Request) response {
	resp, err := client.Do(req)
	if err != nil {
		return response{unavailable, err.Error()}
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	text := fmt.Sprintf("%d %s", resp.StatusCode, body)
	switch {
	case resp.StatusCode == http.StatusUnauthorized, resp.StatusCode == http.StatusForbidden, resp.StatusCode >= 400 && isRefusal(text):
		return response{refused, text}
	case resp.StatusCode == http.StatusServiceUnavailable, strings.Contains(text, "knows no leader"):
		return response{unavailable, text}
	}
	return response{served, text}
}

func (c *virtualCluster) dial(from caller, host string) *grpc.ClientConn {
	addr, creds := host+":2479", insecure.NewCredentials()
	if from.tls != nil {
		addr, creds = host+":2379", credentials.NewTLS(from.tls)
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(creds), grpc.WithContextDialer(c.net.Node("client").Dial))
	c.must(nil, err)
	c.t.Cleanup(func() { conn.Close() })
	return conn
}

// call calls a gRPC method with a request about the key "secret", and returns the first response.
func (c *virtualCluster) call(from caller, conn *grpc.ClientConn, service, name string) response {
	desc, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + "." + name))
	c.must(nil, err)
	method := desc.(protoreflect.MethodDescriptor)
	message := func(d protoreflect.MessageDescriptor) proto.Message {
		kind, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
		c.must(nil, err)
		return kind.New().Interface()
	}
	req, resp := message(method.Input()), message(method.Output())
	own := `"` + base64.StdEncoding.EncodeToString([]byte(from.name+name)) + `"` // so that no lock waits for another
	if from.rank == root && (name == "UserAdd" || name == "RoleAdd") {
		own = `"ann"` // exists already; a change of users would end root's login token
	}
	fields := strings.NewReplacer("KEY", secretKey, "OWN", own).Replace(`{"key":KEY, "name":OWN, "serializable":true, "revision":1,
		"peerURLs":["http://n9:2380"], "create_request":{"key":KEY}, "leader":{"key":KEY, "name":OWN}, "action":1,
		"success":[{"request_range":{"key":KEY, "serializable":true}}]}`)
	c.must(nil, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal([]byte(fields), req))

	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Second)
	defer cancel()
	if from.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "token", from.token)
	}
	streams := &grpc.StreamDesc{ServerStreams: method.IsStreamingServer(), ClientStreams: method.IsStreamingClient()}
	stream, err := conn.NewStream(ctx, streams, "/"+service+"/"+name)
	if err == nil {
		_ = stream.SendMsg(req) // RecvMsg returns the error
		err = stream.RecvMsg(resp)
	}
	if watch, ok := resp.(*pb.WatchResponse); ok && watch.GetCanceled() {
		err = errors.New(watch.GetCancelReason())
	}
	switch text, code := fmt.Sprint(err), status.Code(err); {
	case code == codes.Unauthenticated, isRefusal(text), name == "Observe" && errors.Is(err, io.EOF): // as in etcd, Observe hides errors
		return response{refused, text}
	case code == codes.Unavailable, code == codes.DeadlineExceeded, strings.Contains(text, "in no cluster"),
		strings.Contains(text, "no leader"), strings.Contains(text, "timed out"), strings.Contains(text, "deadline exceeded"):
		return response{unavailable, text}
	}
	return response{served, fmt.Sprint(err, resp)}
}
