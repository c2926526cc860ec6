package muster_test

import (
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/mustertest"
)

// TestAddressesAsWritten: three nodes found a cluster although each has written
// the same addresses in another way.
func TestAddressesAsWritten(t *testing.T) {
	at := loopback.Addrs(t, 3)
	port := func(i int) string { _, p, _ := net.SplitHostPort(at[i]); return p }
	seeds := [][]string{
		{"localhost:" + port(0), "localhost:" + port(1), "localhost:" + port(2)},
		{"http://localhost:" + port(0), " LocalHost:" + port(1) + "/", "HTTP://LOCALHOST:" + port(2) + "/"},
		{"localhost:" + port(0) + ", localhost:" + port(1) + ", localhost:" + port(2) + ","},
	}
	var nodes []*muster.Node
	for i, name := range []string{"n1", "n2", "n3"} {
		n, err := muster.Start(t.Context(), muster.Config{
			Name: name, DataDir: t.TempDir(), Seeds: seeds[i], PeerListen: "http://" + at[i] + "/", PeerAdvertise: "LOCALHOST:" + port(i),
		}, new(mustertest.Journal))
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		nodes = append(nodes, n)
		if got := n.PeerAddr(); got != "localhost:"+port(i) {
			t.Errorf("%s is at %s", name, got)
		}
	}
	for _, n := range nodes {
		if err := n.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestHostsOfAnotherNetwork: whether capital letters matter there is for that
// network to say.
func TestHostsOfAnotherNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Founders: 1})
		c.Start()
		c.Start("N2")
		c.Ready(t.Context())
	})
}

func TestAmbiguousAddressesAreRefused(t *testing.T) {
	secure := muster.PeerTLS{Auto: true}
	for _, c := range []struct {
		cfg  muster.Config
		want string // "": none
	}{
		{muster.Config{Seeds: []string{"https://a:1"}, PeerTLS: secure}, ""},
		{muster.Config{Seeds: []string{"https://a:1"}}, `Config.Seeds: "https://a:1": without Config.PeerTLS`},
		{muster.Config{Seeds: []string{"http://a:1"}, PeerTLS: secure}, `Config.Seeds: "http://a:1": with Config.PeerTLS`},
		{muster.Config{Seeds: []string{"http://a:1/v2"}}, `Config.Seeds: "http://a:1/v2" has a path`},
		{muster.Config{Seeds: []string{"http://me:pw@a:1"}}, "has a user name"},
		{muster.Config{Seeds: []string{"a"}}, `Config.Seeds: "a" is not host:port`},
		{muster.Config{Seeds: []string{"a:1", "A:1"}}, `Config.Seeds: "A:1" is listed twice`},
		{muster.Config{Seeds: []string{"::1"}}, "brackets"},
		{muster.Config{Seeds: []string{"[::]:1"}}, "others can't reach"},
		{muster.Config{Seeds: []string{" "}}, "how to found or join a cluster"},
		{muster.Config{Single: true, PeerListen: "http://0.0.0.0:1"}, "PeerAdvertise"},
		{muster.Config{Single: true, ClientAdvertise: "http://a:1/, HTTPS://B:1, unix:///run/a b"}, ""},
	} {
		c.cfg.Name, c.cfg.DataDir = "n", "d"
		if err := c.cfg.Validate(); c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%v: %v; want %q", c.cfg.Seeds, err, c.want)
		}
	}
}
