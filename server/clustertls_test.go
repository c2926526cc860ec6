package server

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/internal/clientport/access"
)

// tokenMember is a member with a token.
type tokenMember struct {
	*Server
	t   testing.TB
	ctx context.Context
}

func withToken(t testing.TB, change func(*Config)) tokenMember {
	t.Helper()
	s, _ := single(t, func(c *Config) {
		c.Node.Token = muster.NewToken(0)
		if change != nil {
			change(c)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return tokenMember{s, t, ctx}
}

func (m tokenMember) must(_ any, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// anonymous returns the configuration of a client that verifies the member, and has no certificate.
func (m tokenMember) anonymous() *tls.Config {
	m.t.Helper()
	trust, err := m.authority.Sync(m.ctx)
	m.must(nil, err)
	c := &tls.Config{RootCAs: x509.NewCertPool()}
	c.RootCAs.AddCert(trust.Authorities[0])
	return c
}

// certified returns the configuration of a client with a certificate of the cluster.
func (m tokenMember) certified(user string, ttl time.Duration) *tls.Config {
	m.t.Helper()
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	chain, err := m.authority.Issue(m.ctx, key.Public(), pki.Terms{User: user, TTL: ttl})
	m.must(nil, err)
	c, pair := m.anonymous(), tls.Certificate{PrivateKey: key}
	for block, rest := pem.Decode(chain); block != nil; block, rest = pem.Decode(rest) {
		pair.Certificate = append(pair.Certificate, block.Bytes)
	}
	c.Certificates = []tls.Certificate{pair}
	return c
}

func (m tokenMember) etcd(c clientv3.Config) *clientv3.Client {
	m.t.Helper()
	if c.Endpoints == nil {
		c.Endpoints = []string{m.ClientAddr()}
	}
	client, err := newEtcdClient(m.t, c)
	m.must(nil, err)
	m.t.Cleanup(func() { client.Close() })
	return client
}

// enableAuth creates root, and ann, who may use the key "a". Their password is "secret".
func (m tokenMember) enableAuth() {
	m.t.Helper()
	c := m.etcd(clientv3.Config{Endpoints: []string{InProcess}, DialOptions: m.DialOptions()})
	for _, user := range []string{"root", "ann"} {
		m.must(c.UserAdd(m.ctx, user, "secret"))
		m.must(c.RoleAdd(m.ctx, user))
		m.must(c.UserGrantRole(m.ctx, user, user))
	}
	m.must(c.RoleGrantPermission(m.ctx, "ann", "a", "", clientv3.PermissionType(clientv3.PermReadWrite)))
	m.must(c.AuthEnable(m.ctx))
}

func (m tokenMember) httpClient(cfg *tls.Config) *http.Client {
	transport := &http.Transport{DialContext: bubble.Dialer(m.t), TLSClientConfig: cfg}
	m.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: patience}
}

// expect sends a request, written as "METHOD URL [BODY]", and returns the body of the response. A URL without
// a host is for the member's first address. header holds names and values in turn.
func (m tokenMember) expect(want int, c *http.Client, request string, header ...string) string {
	m.t.Helper()
	parts := strings.SplitN(request+" ", " ", 3)
	if strings.HasPrefix(parts[1], "/") {
		parts[1] = m.ClientAddr() + parts[1]
	}
	req, err := http.NewRequest(parts[0], parts[1], strings.NewReader(parts[2]))
	m.must(nil, err)
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	req.Host = req.Header.Get("Host")
	resp, err := c.Do(req)
	m.must(nil, err)
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != want {
		m.t.Errorf("%s %q: status %d, want %d: %.200s", request, header, resp.StatusCode, want, body)
	}
	return string(body)
}

// watch opens a watch on one connection, and returns a function that waits for the end of the stream.
func (m tokenMember) watch(ctx context.Context, cfg *tls.Config) (awaitEnd func()) {
	m.t.Helper()
	conn, err := grpc.NewClient(strings.TrimPrefix(m.ClientAddr(), "https://"),
		bubble.DialOption(m.t), grpc.WithTransportCredentials(credentials.NewTLS(cfg)))
	m.must(nil, err)
	m.t.Cleanup(func() { conn.Close() })
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	m.must(nil, err)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: create}) // Recv returns the cause of a failure
	m.must(stream.Recv())
	return func() {
		m.t.Helper()
		resp, err := stream.Recv()
		if err == nil && len(resp.Events) == 0 { // says where to resume
			resp, err = stream.Recv()
		}
		if err == nil || m.ctx.Err() != nil {
			m.t.Errorf("the stream has not ended: %v, %v", resp, err)
		}
	}
}

const (
	putA = `POST /v3/kv/put {"key":"YQ==","value":"YQ=="}`
	putB = `POST /v3/kv/put {"key":"Yg==","value":"YQ=="}`
)

func TestStrangersGetOnlyHealthChecks(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		metrics := bubble.FreeAddr(t)
		m := withToken(t, func(c *Config) {
			c.HTTP.Profiles, c.ListenMetrics = true, metrics
			c.HTTPHandlers = map[string]http.Handler{"/": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
		})
		stranger, holder := m.httpClient(m.anonymous()), m.httpClient(m.certified("ann", time.Hour))
		for _, path := range []string{"/health", "/livez", "/readyz", "/readyz/disk", "/version", "https://" + metrics + "/metrics"} {
			m.expect(http.StatusOK, stranger, "GET "+path)
		}
		guarded := []string{
			"GET /metrics", "GET /v1/status", "GET /v1/trust", "GET /debug/pprof/", "GET /console/api/cluster", "GET /own",
			"POST /console/api/list {}", "POST /v3/maintenance/snapshot {}", "POST /v3beta/cluster/member/list {}", putA,
		}
		refused := func(requests ...string) {
			t.Helper()
			for _, request := range requests {
				if body := m.expect(http.StatusUnauthorized, stranger, request); !strings.Contains(body, "muster cert client") {
					t.Errorf("%s: the refusal has no advice: %s", request, body)
				}
			}
			_, err := m.etcd(clientv3.Config{TLS: m.anonymous()}).Get(m.ctx, "a")
			if err == nil || !strings.Contains(err.Error(), access.NeedsCertificate) {
				t.Errorf("a read without credentials: %v", err)
			}
		}
		refused(append(guarded, "GET /console", `POST /v3/auth/authenticate {"name":"a"}`)...)
		m.expect(http.StatusUnauthorized, stranger, putA, "Authorization", "made.1")
		m.expect(http.StatusUnauthorized, stranger, "GET /v1/status", "Authorization", "Basic cm9vdDo=")
		for _, request := range append(guarded, "GET /console") {
			m.expect(http.StatusOK, holder, request)
		}
		m.enableAuth()
		refused(guarded...)
	})
}

func TestPasswordsReplaceCertificatesWhileAuthIsEnabled(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := withToken(t, nil)
		m.enableAuth()
		ann := m.etcd(clientv3.Config{TLS: m.anonymous(), Username: "ann", Password: "secret"})
		m.must(ann.Put(m.ctx, "a", "1"))
		if _, err := ann.Put(m.ctx, "b", "1"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("a write without permission: %v", err)
		}
		c := m.httpClient(m.anonymous())
		m.expect(http.StatusOK, c, "GET /console/main.js")
		token := strings.Trim(m.expect(http.StatusOK, c, `POST /console/api/sign-in {"name":"ann","password":"secret"}`), "\"\n")
		for _, request := range []string{"GET /console/api/cluster", "GET /metrics", putA} {
			m.expect(http.StatusOK, c, request, "Authorization", token)
			m.expect(http.StatusUnauthorized, c, request, "Authorization", "x"+token)
		}
		m.expect(http.StatusForbidden, c, "GET /v1/trust", "Authorization", token)
		for password, works := range map[string]bool{"secret": true, "wrong": false} {
			if _, err := (&admin.Client{Addr: m.ClientAddr(), User: "root", Password: password, Do: c.Do}).Trust(m.ctx); works != (err == nil) {
				t.Errorf("root with the password %q: %v", password, err)
			}
		}

		// Without authentication, ann's stream could watch all keys.
		awaitEnd := m.watch(metadata.AppendToOutgoingContext(m.ctx, rpctypes.TokenFieldNameGRPC, token), m.anonymous())
		m.must(m.etcd(clientv3.Config{TLS: m.anonymous(), Username: "root", Password: "secret"}).AuthDisable(m.ctx))
		awaitEnd()
		// The member may be closing the connection of c just now, so this request uses a new connection.
		m.expect(http.StatusUnauthorized, m.httpClient(m.anonymous()), putA, "Authorization", token)
	})
}

func TestClusterCertificatesStandForUsers(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := withToken(t, nil)
		m.enableAuth()
		ann, root := m.httpClient(m.certified("ann", time.Hour)), m.httpClient(m.certified("root", time.Hour))
		m.expect(http.StatusOK, ann, putA)
		for _, request := range []string{putB, `POST /v3/lock/lock {"name":"Yg=="}`} {
			m.expect(http.StatusOK, root, request)
		}
		for _, request := range []string{putB, "GET /v1/trust", "POST /v1/trust/rotate", `POST /v1/trust/certificates {"user":"root"}`} {
			m.expect(http.StatusForbidden, ann, request)
		}
		m.expect(http.StatusOK, root, "GET /v1/trust")
		if body := m.expect(http.StatusOK, ann, "POST /console/api/session {}"); !strings.Contains(body, `"user":"ann"`) {
			t.Errorf("the console's session: %s", body)
		}
		client := m.etcd(clientv3.Config{TLS: m.certified("ann", time.Hour)})
		if _, err := client.Put(m.ctx, "b", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("a write without permission: %v", err)
		}
		socket, _, err := tryToOpen(t, m.ClientAddr()+"/v3/kv/range", ann)
		m.must(nil, err)
		if socket.say(`{"key":"YQ=="}`); !strings.Contains(socket.hear(), `"value":"YQ=="`) {
			t.Error("a WebSocket does not act as the user of its certificate")
		}
	})
}

func TestConnectionsEndWithTheirCertificate(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := withToken(t, nil)
		old := m.certified("ann", time.Hour)
		awaitEnd := m.watch(m.ctx, old)
		socket, _, err := tryToOpen(t, m.ClientAddr()+"/v3/watch", m.httpClient(old))
		m.must(nil, err)
		socket.say(`{"create_request":{"key":"YQ=="}}`)
		socket.hear()
		m.must(nil, m.authority.Rotate(m.ctx))
		m.expect(http.StatusOK, m.httpClient(old), putB)
		open, renewed := m.httpClient(old), m.httpClient(m.certified("ann", time.Hour))
		m.expect(http.StatusOK, open, putB)
		m.expect(http.StatusOK, renewed, putB)
		m.must(nil, m.authority.ForceRetire(m.ctx))
		// The connection may be closed already; a new one fails in the handshake.
		if resp, err := open.Get(m.ClientAddr() + "/v1/status"); err == nil {
			if resp.Body.Close(); resp.StatusCode != http.StatusUnauthorized {
				t.Errorf("an open connection of a retired authority gets status %d", resp.StatusCode)
			}
		}
		awaitEnd()
		if progress := socket.hear(); !strings.Contains(progress, `"revision":"4"`) || strings.Contains(progress, "events") {
			t.Errorf("the WebSocket was not told where to resume: %s", progress)
		}
		if _, _, err := socket.Read(m.ctx); err == nil || m.ctx.Err() != nil {
			t.Errorf("the WebSocket has not ended: %v", err)
		}
		m.expect(http.StatusOK, renewed, putB)
	})
}

func TestStreamsEndWhenTheirCertificateExpires(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := withToken(t, nil)
		const ttl = 2 * time.Second
		earliestExpiry := time.Now().Add(ttl).Truncate(time.Second)
		awaitEnd := m.watch(m.ctx, m.certified("ann", ttl))
		awaitEnd()
		if early := time.Until(earliestExpiry); early > 0 {
			t.Errorf("the stream has ended %v before its certificate", early)
		}
	})
}

func TestCertificateHasTheNamesOfTheMember(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := withToken(t, func(c *Config) { c.Advertise, c.TLS.Names = "N1.example:2379", []string{"*.svc.example", "192.0.2.7"} })
		for name, valid := range map[string]bool{
			"n1.example": true, "db.svc.example": true, "192.0.2.7": true, "localhost": true, "127.0.0.1": true, "other.example": false,
		} {
			cfg := m.anonymous()
			cfg.ServerName = name
			if _, _, err := getOver(t, "https://"+m.ports[0].Addr().String()+"/version", cfg, false); valid != (err == nil) {
				t.Errorf("%s: %v", name, err)
			}
		}
		for _, c := range []Config{
			{TLS: TLS{Names: []string{"a.example"}}},
			{TLS: TLS{Auto: true, Names: []string{"a.example:2379"}}},
			{TLS: TLS{Auto: true, Names: []string{"https://a.example"}}},
		} {
			if err := c.withDefaults().validate(); err == nil || !strings.Contains(err.Error(), "server.Config.TLS.Names") {
				t.Errorf("%+v: %v", c.TLS, err)
			}
		}
	})
}

func TestOwnCertificateReplacesTheClusters(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		ca := testcert.New(t, "ca")
		pair := ca.Issue("own", -time.Hour, time.Hour)
		m := withToken(t, func(c *Config) { c.TLS = TLS{CertFile: pair.Cert, KeyFile: pair.Key} })
		c := m.httpClient(clientConfig(t, ca.File, nil))
		m.expect(http.StatusOK, c, putA)
		m.expect(http.StatusForbidden, c, putA, "Origin", "https://other.example")
	})
}

func TestPagesOfOtherSitesGetNoAccessWithAToken(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		plain, metrics := "http://"+bubble.FreeAddr(t), "http://"+bubble.FreeAddr(t)
		m := withToken(t, func(c *Config) {
			c.Listen, c.ListenMetrics = c.Listen+","+plain, metrics
			c.TLS.Names, c.HTTP.CORS = []string{"db.example"}, []string{"https://good.example"}
		})
		c := m.httpClient(m.certified("root", time.Hour))
		for _, base := range []string{m.ClientAddr(), plain} {
			for _, request := range []string{
				"POST /v3/maintenance/snapshot", "OPTIONS /v3/kv/put", "GET /metrics", "GET /v1/status", "POST /v1/leave",
			} {
				request = strings.Replace(request, " ", " "+base, 1)
				m.expect(http.StatusForbidden, c, request, "Origin", "https://other.example")
				m.expect(http.StatusForbidden, c, request, "Origin", "null")
				m.expect(http.StatusForbidden, c, request, "Sec-Fetch-Site", "same-site")
			}
			if _, code, _ := tryToOpen(t, base+"/v3/watch", c, "Origin", "https://other.example"); code != http.StatusForbidden {
				t.Errorf("a WebSocket of another site at %s: status %d", base, code)
			}
			m.expect(http.StatusOK, c, "GET "+base+"/console", "Sec-Fetch-Site", "cross-site", "Sec-Fetch-Dest", "document")
			m.expect(http.StatusOK, c, "POST "+base+"/v3/cluster/member/list {}", "Origin", "https://good.example")
			m.expect(http.StatusForbidden, c, "GET "+base+"/v1/status", "Origin", "https://good.example")
		}
		m.expect(http.StatusOK, m.httpClient(m.anonymous()), "OPTIONS /v3/kv/put", "Origin", "https://good.example")

		list := "POST " + plain + "/v3/cluster/member/list {}"
		for host, want := range map[string]int{
			"other.example": http.StatusMisdirectedRequest, "DB.example:1": 200, "localhost": 200, "[::1]": 200,
		} {
			m.expect(want, c, list, "Host", host, "Origin", "http://"+host)
			m.expect(want, c, "GET "+plain+"/v1/status", "Host", host, "Accept-Language", "en")
			m.expect(want, c, "GET "+metrics+"/metrics", "Host", host, "User-Agent", "Mozilla/5.0")
			// Clients that used this name before the member got its token keep working.
			m.expect(http.StatusOK, c, list, "Host", host)
			m.expect(http.StatusOK, c, "GET "+plain+"/health", "Host", host, "Accept-Language", "*")
		}

		all := withToken(t, func(c *Config) { c.HTTP.CORS = []string{"*"} })
		all.expect(http.StatusForbidden, all.httpClient(all.certified("root", time.Hour)), putA, "Origin", "https://other.example")
		all.expect(http.StatusUnauthorized, all.httpClient(all.anonymous()), putA, "Origin", "https://other.example")
	})
}

func TestCertificateEndsWithItsUser(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := withToken(t, func(c *Config) {
			c.HTTPHandlers = map[string]http.Handler{"/own": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
		})
		m.enableAuth()
		ann := m.certified("ann", time.Hour)
		awaitEnd := m.watch(m.ctx, ann)
		m.must(m.etcd(clientv3.Config{TLS: m.certified("root", time.Hour)}).UserDelete(m.ctx, "ann"))
		for _, request := range []string{"GET /own", "GET /v1/status", "GET /metrics", "POST /v3/cluster/member/list {}"} {
			if body := m.expect(http.StatusUnauthorized, m.httpClient(ann), request); !strings.Contains(body, "does not exist") {
				t.Errorf("%s: the refusal doesn't name its cause: %.200s", request, body)
			}
		}
		if t.Failed() {
			return
		}
		awaitEnd()

		// As with etcd, a password takes precedence over the name in a certificate.
		eve := m.certified("eve", time.Hour)
		m.must(m.etcd(clientv3.Config{TLS: eve, Username: "root", Password: "secret"}).Put(m.ctx, "b", ""))
	})
}

// Profiles show the command line, and can slow the member down.
func TestProfilesNeedRootWithAToken(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := withToken(t, func(c *Config) { c.HTTP.Profiles = true })
		m.enableAuth()
		for _, request := range []string{"GET /debug/pprof/", "GET /debug/pprof/cmdline", "GET /debug/pprof/heap"} {
			m.expect(http.StatusForbidden, m.httpClient(m.certified("ann", time.Hour)), request)
			m.expect(http.StatusOK, m.httpClient(m.certified("root", time.Hour)), request)
		}
	})
}
