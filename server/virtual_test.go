package server

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"encoding/pem"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/statemachine"
)

// virtualCluster is a cluster of whole servers on a network in memory, for tests in [bubble.Run]. It has a
// token. Each server speaks TLS on port 2379, and plain text on port 2479.
type virtualCluster struct {
	t       *testing.T
	net     *transport.Memory
	dir     string
	token   string
	servers map[string]*Server

	// The following fields apply to the servers that are started from now on.
	rootPassword string
	wrapStore    func(statemachine.Machine) statemachine.Machine
}

// newVirtualCluster founds a cluster of n1, n2 and n3 that has the key "secret". A new member needs several
// minutes to get a snapshot.
func newVirtualCluster(t *testing.T) *virtualCluster {
	c := &virtualCluster{t: t, net: transport.NewMemory(), dir: t.TempDir(), token: muster.NewToken(0), servers: map[string]*Server{}}
	c.must(nil, os.WriteFile(filepath.Join(c.dir, "jwt"), []byte(rand.Text()), 0o600))
	for _, name := range []string{"n1", "n2", "n3"} {
		c.start(name, nil)
	}
	for _, s := range c.servers {
		c.must(nil, s.Ready(t.Context()))
	}
	value := make([]byte, 1<<20)
	rand.Read(value)
	c.must(pb.NewKVClient(c.dial(caller{}, "n1")).Put(t.Context(), &pb.PutRequest{Key: []byte("secret"), Value: value}))
	time.Sleep(5 * time.Second) // until all members have the authority
	return c
}

func (c *virtualCluster) must(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *virtualCluster) dataDir(name string) string { return filepath.Join(c.dir, name) }

// start starts a server. change may be nil.
func (c *virtualCluster) start(name string, change func(*muster.Config)) *Server {
	c.t.Helper()
	cfg := Config{
		Node: muster.Config{
			Name: name, DataDir: c.dataDir(name), PeerListen: name + ":2380", Seeds: []string{"n1:2380", "n2:2380", "n3:2380"},
			Token: c.token, SnapshotSendBytesPerSecond: 1 << 10, SnapshotLogBytes: 2 << 20,
			Logger: slog.New(slog.DiscardHandler),
		},
		Listen:         strings.ReplaceAll("HOST:2379,http://HOST:2479", "HOST", name),
		Auth:           Auth{BcryptCost: 4, RootPassword: c.rootPassword, Token: "jwt,sign-method=HS256,ttl=1h,priv-key=" + filepath.Join(c.dir, "jwt")},
		HTTP:           HTTP{Profiles: true},
		GRPC:           GRPC{Reflection: true},
		RequestTimeout: 1500 * time.Millisecond,
		CacheBytes:     1 << 20,
	}
	if change != nil {
		change(&cfg.Node)
	}
	cfg.Node.Network = c.net.Node(name)
	d := private.Options(&cfg.Node)
	d.ClientNetwork, d.WrapStore = cfg.Node.Network, c.wrapStore
	s, err := Start(c.t.Context(), cfg)
	c.must(nil, err)
	c.t.Cleanup(func() { s.Close() })
	c.servers[name] = s
	return s
}

func (c *virtualCluster) stop(names ...string) {
	for _, name := range names {
		c.servers[name].Close()
	}
}

// enableAuth adds the users root and ann, whose passwords are their names, and enables authentication. Nodes
// with the token may still join.
func (c *virtualCluster) enableAuth() {
	c.t.Helper()
	auth, ctx := pb.NewAuthClient(c.dial(caller{}, "n1")), c.t.Context()
	for _, name := range []string{"root", "ann"} {
		c.must(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name}))
		c.must(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name}))
	}
	c.must(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	c.must(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
	time.Sleep(time.Second) // until the followers have applied it
}

// login returns a token that all members accept.
func (c *virtualCluster) login(name string) string {
	c.t.Helper()
	resp, err := pb.NewAuthClient(c.dial(caller{}, "n1")).Authenticate(c.t.Context(), &pb.AuthenticateRequest{Name: name, Password: name})
	c.must(nil, err)
	return resp.GetToken()
}

// certificate returns the configuration of a client that has a certificate of the cluster.
func (c *virtualCluster) certificate(name string) *tls.Config {
	c.t.Helper()
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	chain, err := c.servers["n1"].authority.Issue(c.t.Context(), key.Public(), pki.Terms{User: name, TTL: time.Hour})
	c.must(nil, err)
	pair := tls.Certificate{PrivateKey: key}
	for block, rest := pem.Decode(chain); block != nil; block, rest = pem.Decode(rest) {
		pair.Certificate = append(pair.Certificate, block.Bytes)
	}
	return &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}}
}
