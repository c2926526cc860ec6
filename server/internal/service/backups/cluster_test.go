package backups_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	m.Run()
}

// patience is how long a test waits for something that must happen.
const patience = 2 * time.Minute

// cluster is a cluster of servers in a [bubble.Loopback], and a real directory for its backups.
type cluster struct {
	t       testing.TB
	configs []server.Config
	servers []*server.Server // nil while stopped
	dir     string
}

// newCluster starts n servers. change, which may be nil, is called with the configuration of each.
func newCluster(t testing.TB, n int, change func(*cluster, *server.Config)) *cluster {
	t.Helper()
	c := &cluster{t: t, servers: make([]*server.Server, n), dir: filepath.Join(t.TempDir(), "backups")}
	addrs := make([]string, 2*n)
	for i := range addrs {
		addrs[i] = bubble.FreeAddr(t)
	}
	for i := range n {
		name := fmt.Sprint("n", i+1)
		cfg := server.Config{Listen: addrs[n+i], CacheBytes: 1 << 20, RequestTimeout: 20 * time.Second, Node: muster.Config{
			Name: name, DataDir: t.TempDir(), PeerListen: addrs[i], Seeds: addrs[:n], Single: n == 1, Network: bubble.Network(t),
			Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("node", name),
		}}
		private.Options(&cfg.Node).ClientNetwork = bubble.Network(t)
		if n == 1 {
			cfg.Node.Seeds = nil
		}
		if change != nil {
			change(c, &cfg)
		}
		c.configs = append(c.configs, cfg)
	}
	t.Cleanup(func() {
		for i := range c.servers {
			c.stop(i)
		}
	})
	for i := range n {
		c.start(i)
	}
	for _, s := range c.servers {
		c.check(s.Ready(c.context()))
	}
	return c
}

func (c *cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) context() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	c.t.Cleanup(cancel)
	return ctx
}

func (c *cluster) start(i int) {
	c.t.Helper()
	var err error
	c.servers[i], err = server.Start(c.context(), c.configs[i])
	c.check(err)
}

func (c *cluster) stop(i int) {
	if s := c.servers[i]; s != nil {
		c.servers[i] = nil
		if err := s.Close(); err != nil {
			c.t.Error(err)
		}
	}
}

// running returns a server that runs.
func (c *cluster) running() *server.Server {
	return c.servers[slices.IndexFunc(c.servers, func(s *server.Server) bool { return s != nil })]
}

func (c *cluster) client() backups.Client { return c.clientOf(c.running()) }

func (c *cluster) clientOf(s *server.Server) backups.Client {
	web := &http.Client{Transport: &http.Transport{DialContext: bubble.Dialer(c.t), DisableKeepAlives: true}}
	return backups.Client{Admin: &admin.Client{Addr: s.ClientAddr(), Do: web.Do}}
}

// etcd calls request with a client of etcd until it succeeds, because an election can interrupt any request.
func (c *cluster) etcd(request func(context.Context, *clientv3.Client) error) {
	c.t.Helper()
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{c.running().ClientAddr()}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{bubble.DialOption(c.t)},
	})
	c.check(err)
	defer client.Close()
	ctx := c.context()
	eventually.NoError(c.t, "the request succeeds", func() error { return request(ctx, client) })
}

// put writes a key, and returns the revision.
func (c *cluster) put(key, value string) (revision int64) {
	c.t.Helper()
	c.etcd(func(ctx context.Context, client *clientv3.Client) error {
		r, err := client.Put(ctx, key, value)
		if err == nil {
			revision = r.Header.Revision
		}
		return err
	})
	return revision
}

// compact compacts all history, and waits until it is deleted.
func (c *cluster) compact() {
	c.t.Helper()
	c.etcd(func(ctx context.Context, client *clientv3.Client) error {
		r, err := client.Put(ctx, "compacted", "")
		if err == nil {
			_, err = client.Compact(ctx, r.Header.Revision, clientv3.WithCompactPhysical())
		}
		return err
	})
}

// settings returns settings for the cluster's directory, with a short maximum loss.
func (c *cluster) settings() backups.Settings {
	return backups.Settings{Config: target.Config{Location: c.dir}, MaxLoss: "200ms"}
}

// set sets backups, and waits until all is well.
func (c *cluster) set(s backups.Settings) backups.Status {
	c.t.Helper()
	c.change(s)
	return c.awaitOK()
}

// change sets backups.
func (c *cluster) change(s backups.Settings) {
	c.t.Helper()
	// A full backup is named after its time and revision. Advance the virtual clock, so that the backup that follows
	// the change doesn't replace the previous one.
	time.Sleep(time.Millisecond)
	eventually.NoError(c.t, "backups are set", func() error {
		_, err := c.client().Set(c.context(), s)
		return err
	})
}

// await waits until the status fulfills a condition.
func (c *cluster) await(what string, ok func(backups.Status) bool) (st backups.Status) {
	c.t.Helper()
	ctx := c.context()
	eventually.NoError(c.t, "the status shows "+what, func() (err error) {
		if st, err = c.client().Status(ctx); err == nil && !ok(st) {
			err = fmt.Errorf("the status is %+v", st)
		}
		return err
	})
	return st
}

func (c *cluster) awaitOK() backups.Status {
	c.t.Helper()
	return c.await("no problems", func(st backups.Status) bool { return st.OK })
}

func (c *cluster) awaitShipped(revision int64) backups.Status {
	c.t.Helper()
	return c.await(fmt.Sprint("revision ", revision, " on the target"), func(st backups.Status) bool {
		return st.Shipped != nil && st.Shipped.Revision >= revision
	})
}

// awaitReason waits until a member has a reason with the code, and returns its text.
func (c *cluster) awaitReason(code string) (text string) {
	c.t.Helper()
	eventually.NoError(c.t, "a member reports "+code, func() error {
		reasons := c.running().Why()
		i := slices.IndexFunc(reasons, func(r event.Reason) bool { return r.Code == code })
		if i < 0 {
			return fmt.Errorf("the reasons are %+v", reasons)
		}
		text = reasons[i].Text
		return nil
	})
	return text
}

// now takes a full backup, and verify verifies the backups. They return the job when it has ended.
func (c *cluster) now() backups.Job {
	c.t.Helper()
	return c.job(c.client().Now, func(st backups.Status) backups.Job { return st.NowJob })
}

func (c *cluster) verify() backups.Job {
	c.t.Helper()
	return c.job(c.client().Verify, func(st backups.Status) backups.Job { return st.VerifyJob })
}

func (c *cluster) job(request func(context.Context) (uint64, error), of func(backups.Status) backups.Job) backups.Job {
	c.t.Helper()
	var n uint64
	eventually.NoError(c.t, "the job is accepted", func() (err error) {
		n, err = request(c.context())
		return err
	})
	return of(c.await("the end of the job", func(st backups.Status) bool { return of(st).Done >= n }))
}

// series lists a series in a directory.
func (c *cluster) series(dir, name string) (target.Target, *archive.Series) {
	c.t.Helper()
	t, err := target.Open(c.context(), target.Config{Location: dir}, target.Options{})
	c.check(err)
	s, err := archive.ReadSeries(c.context(), t, name)
	c.check(err)
	return t, s
}

// restore restores a revision of a series in the cluster's directory.
func (c *cluster) restore(name string, revision int64) (archive.Verified, error) {
	c.t.Helper()
	t, s := c.series(c.dir, name)
	return archive.Verify(c.context(), t, s, archive.Moment{Revision: revision}, c.t.TempDir(), archive.ReadOptions{})
}

// takeTargetAway renames the directory, and returns the function that brings it back.
func (c *cluster) takeTargetAway() (bringBack func()) {
	c.t.Helper()
	c.check(os.Rename(c.dir, c.dir+".away"))
	return func() { c.check(os.Rename(c.dir+".away", c.dir)) }
}

// awaitFailedShipping waits until an attempt to ship changes fails after the call. The target must be away.
// It puts a file in the target's place meanwhile, so that the error differs from those of earlier attempts.
func (c *cluster) awaitFailedShipping() {
	c.t.Helper()
	c.check(os.WriteFile(c.dir, nil, 0o600))
	c.await("another error from shipping", func(st backups.Status) bool {
		return slices.ContainsFunc(st.Problems, func(p backups.Problem) bool {
			return strings.Contains(p.Text, "ship changes") && strings.Contains(p.Text, "not a directory")
		})
	})
	c.check(os.Remove(c.dir))
}

// index returns the index of the server with this name.
func (c *cluster) index(name string) int {
	return slices.IndexFunc(c.configs, func(cfg server.Config) bool { return cfg.Node.Name == name })
}
