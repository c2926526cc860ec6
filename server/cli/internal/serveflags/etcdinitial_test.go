package serveflags

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/replicated"
)

// fakeDNS knows the hosts a, b and c of example.org, at 192.0.2.1 to 192.0.2.3.
type fakeDNS struct{}

func (fakeDNS) LookupIP(_ context.Context, _, host string) ([]net.IP, error) {
	ip := map[string]string{
		"a.example.org": "192.0.2.1", "b.example.org": "192.0.2.2", "c.example.org": "192.0.2.3", "localhost": "127.0.0.1",
	}[host]
	if ip == "" {
		return nil, &net.DNSError{Err: "no such host", Name: host}
	}
	return []net.IP{net.ParseIP(ip)}, nil
}

func (fakeDNS) LookupSRV(_ context.Context, service, _, name string) (string, []*net.SRV, error) {
	port := map[string]uint16{"etcd-server": 2380, "etcd-server-ssl-blue": 2381}[service]
	if name != "example.org" || port == 0 {
		return "", nil, &net.DNSError{Err: "no such host", Name: name}
	}
	return "", []*net.SRV{
		{Target: "c.example.org.", Port: port}, {Target: "a.example.org.", Port: port}, {Target: "b.example.org.", Port: port},
	}, nil
}

// usedDir returns the flag for a data directory in which a node has run.
func usedDir(t *testing.T) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "state"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	return "--data-dir=" + dir
}

func TestInitialMembers(t *testing.T) {
	const a, ab = "--name=a --initial-advertise-peer-urls=http://192.0.2.1:2380 ", "a.example.org:2380,b.example.org:2380"
	for _, tt := range []struct{ flags, own, seeds string }{
		{a + "--initial-cluster=a=http://a.example.org:2380,b=http://b.example.org:2380", "a.example.org:2380", ab},
		{a + "--initial-cluster=a=http://not-yet-in-dns:2380,b=http://h2:2380", "not-yet-in-dns:2380", "not-yet-in-dns:2380,h2:2380"},
		{a + "--initial-cluster==http://h3:1,a=http://192.0.2.1:2380,=http://h2:1", "192.0.2.1:2380", "h2:1,h3:1,192.0.2.1:2380"},
		{a + "--initial-cluster=a=http://h1:1,b=http://h2:1 --initial-cluster-state=existing", "h1:1", "h1:1,h2:1"},
		{a + "--initial-cluster=default=http://localhost:2380", "192.0.2.1:2380", ""},
		{a + "--discovery-srv=example.org", "a.example.org:2380", "b.example.org:2380,c.example.org:2380,a.example.org:2380"},
		{"--name=a --listen-peer-urls=https://192.0.2.1:2381 --peer-auto-tls --discovery-srv=example.org --discovery-srv-name=blue",
			"a.example.org:2381", "b.example.org:2381,c.example.org:2381,a.example.org:2381"},
	} {
		_, cfg, err := parseEtcd(t, nil, strings.Fields(tt.flags)...)
		if n := cfg.Node; err != nil || n.PeerAdvertise != tt.own || strings.Join(n.Seeds, ",") != tt.seeds ||
			n.Single != (tt.seeds == "") {
			t.Errorf("%s: advertises %s, seeds %s, %v", tt.flags, n.PeerAdvertise, n.Seeds, err)
		}
	}
}

// A node with such flags must neither found nor join a cluster, but a member doesn't need them.
func TestWrongInitialMembersMatterOnlyAtFirstStart(t *testing.T) {
	for flags, want := range map[string]string{
		"--initial-cluster=b=http://h2:1":                                                    "must contain a=",
		"--initial-cluster=a=http://b.example.org:2380,b=http://h2:1":                        "must contain a=",
		"--initial-cluster=a=http://192.0.2.1:2380,b=http://h2:1,c=http://h2:1":              "for two members",
		"--initial-cluster=h1,h2":                                                            "want NAME=",
		"--discovery-srv=example.com":                                                        "no such host",
		"--discovery-srv=example.org --initial-advertise-peer-urls=http://a.example.org:123": "no SRV record",
	} {
		args := strings.Fields("--name=a --initial-advertise-peer-urls=http://192.0.2.1:2380 " + flags)
		if _, _, err := parseEtcd(t, nil, args...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s at the first start: %v, want %q", flags, err, want)
		}
		r, cfg, err := parseEtcd(t, nil, append(args, usedDir(t))...)
		if err != nil || r.NoCluster == nil || cfg.Node.Single || len(cfg.Node.Seeds) > 0 {
			t.Errorf("%s at a later start: %v, %+v", flags, err, cfg.Node)
		}
	}
}

func TestAddressOfARestartedMember(t *testing.T) {
	for _, tt := range []struct{ name, listen, flag, stored, movesTo, want string }{
		{"outdated flag", "192.0.2.1:1", "192.0.2.9:1", "a.example.org:1", "", "a.example.org:1"},
		{"outdated flag, all interfaces", "0.0.0.0:1", "localhost:1", "127.0.0.2:1", "", "127.0.0.2:1"},
		{"0.0.0.0 in the flag, behind NAT", "0.0.0.0:1", "0.0.0.0:1", "192.0.2.1:7", "", "192.0.2.1:7"},
		{"no flag, behind NAT", "0.0.0.0:1", "", "192.0.2.1:7", "", "192.0.2.1:7"},
		{"updated, outdated flag", "192.0.2.2:1", "192.0.2.1:1", "192.0.2.1:1", "192.0.2.2:1", "192.0.2.2:1"},
		{"updated, behind NAT", "0.0.0.0:1", "192.0.2.2:7", "192.0.2.1:7", "192.0.2.2:7", "192.0.2.2:7"},
		{"updated, but not moved yet", "192.0.2.1:1", "192.0.2.1:1", "192.0.2.1:1", "192.0.2.2:1", "192.0.2.1:1"},
		{"moved without an update", "192.0.2.2:1", "192.0.2.2:1", "192.0.2.1:1", "", ""},
	} {
		args := []string{usedDir(t), "--listen-peer-urls=http://" + tt.listen}
		if tt.flag != "" {
			args = append(args, "--initial-advertise-peer-urls=http://"+tt.flag)
		}
		_, cfg, err := parseEtcd(t, nil, args...)
		if err != nil {
			t.Fatal(err)
		}
		self := cluster.Member{PeerAddr: tt.stored, MovesTo: tt.movesTo}
		if got := private.Options(&cfg.Node).Readvertise(self, replicated.Membership{Members: []cluster.Member{self, {}}}); got != tt.want {
			t.Errorf("%s: advertises %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestNumbersAndSectionsOfTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "etcd.yml")
	text := "quota-backend-bytes: 8.589934592e+09\nauto-compaction-retention: ''\nlisten-client-urls: https://127.0.0.1:1\n" +
		"client-transport-security: {cert-file: c, key-file: k, trusted-ca-file: ca, allowed-cn: [a, b]}\n" +
		"discovery-config: {client: {secure: {insecure-transport: true}, auth: {username: u}}}\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	r, cfg, err := parseEtcd(t, nil, "--config-file", path)
	if err != nil || len(r.Notes) > 0 || cfg.Limits.QuotaBytes != 8<<30 || strings.Join(cfg.TLS.AllowedCNs, " ") != "a b" {
		t.Errorf("%v, %+v, %+v, %+v", err, r, cfg.Limits, cfg.TLS)
	}
}
