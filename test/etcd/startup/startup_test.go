// Package startup measures what a Go test pays for a new server: with etcd's package embed, and with muster.
package startup

import (
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/servertest"
)

// A starter starts a server whose files are in dir, and returns a client. Both end with the test.
type starter func(t testing.TB, dir string) *clientv3.Client

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func connect(t testing.TB, endpoint string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func startEtcd(tune func(*embed.Config)) starter {
	return func(t testing.TB, dir string) *clientv3.Client {
		cfg, anyPort := embed.NewConfig(), []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
		cfg.Dir, cfg.ZapLoggerBuilder = dir, embed.NewZapLoggerBuilder(zap.NewNop())
		cfg.ListenClientUrls, cfg.AdvertiseClientUrls = anyPort, anyPort
		cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = anyPort, anyPort
		cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
		tune(cfg)
		e, err := embed.StartEtcd(cfg)
		must(t, err)
		t.Cleanup(e.Close)
		<-e.Server.ReadyNotify()
		return connect(t, e.Clients[0].Addr().String())
	}
}

func startMuster(t testing.TB, dir string) *clientv3.Client {
	s, err := server.Start(t.Context(), server.Config{
		Node:   muster.Config{Name: "n1", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true},
		Listen: "127.0.0.1:0",
	})
	must(t, err)
	t.Cleanup(func() { s.Close() })
	must(t, s.Ready(t.Context()))
	return connect(t, s.ClientAddr())
}

// allocated returns the disk space of the files below dir, in MiB.
func allocated(t testing.TB, dir string) (mib float64) {
	must(t, filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() { // the server may just have removed a temporary file
			mib += float64(info.Sys().(*syscall.Stat_t).Blocks) * 512 / (1 << 20)
		}
		return nil
	}))
	return mib
}

// iteration is a benchmark whose cleanups run after each iteration.
type iteration struct {
	testing.TB
	cleanups []func()
}

func (i *iteration) Cleanup(f func()) { i.cleanups = append([]func(){f}, i.cleanups...) }

// BenchmarkFirstPut measures the time from the start of a new server to the response to its first put over TCP.
func BenchmarkFirstPut(b *testing.B) {
	for _, c := range []struct {
		name  string
		start starter
	}{
		{"servertest", func(t testing.TB, _ string) *clientv3.Client { return servertest.New(t).Client }},
		{"servertest-3", func(t testing.TB, _ string) *clientv3.Client { return servertest.NewCluster(t, 3).Client }},
		{"server", startMuster},
		{"embed", startEtcd(func(*embed.Config) {})},
		{"embed-tuned", startEtcd(func(c *embed.Config) { c.UnsafeNoFsync, c.TickMs, c.ElectionMs = true, 10, 100 })},
	} {
		b.Run(c.name, func(b *testing.B) {
			var disk float64
			for b.Loop() {
				t, dir := &iteration{TB: b}, b.TempDir()
				_, err := c.start(t, dir).Put(b.Context(), "key", "value")
				b.StopTimer()
				disk = max(disk, allocated(b, dir))
				for _, cleanup := range t.cleanups {
					cleanup()
				}
				must(b, err)
				must(b, os.RemoveAll(dir))
				b.StartTimer()
			}
			b.ReportMetric(disk, "disk-MiB")
		})
	}
}
