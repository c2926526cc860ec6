package serveflags

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

// parseEtcd returns what Parse makes of etcd's flags, and the configuration for a server.
func parseEtcd(t *testing.T, environ []string, args ...string) (*etcdflags.Result, etcdConfig, error) {
	t.Helper()
	set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	f := New(set)
	r, err := etcdflags.Parse(args, config.Environment(environ), set, func(map[string]string) {})
	if err != nil {
		return r, etcdConfig{}, err
	}
	if r.Discover != nil {
		if err := r.Discover(t.Context(), func(string) {}); err != nil {
			return r, etcdConfig{}, err
		}
	}
	r.Configure(&f.Server.Node)
	f.EtcdFlags = true
	cfg, err := f.ServerConfig(nil)
	return r, etcdConfig{cfg, f}, err
}

const secureClients = "--listen-client-urls=https://127.0.0.1:2379"

// etcdConfig has the flags of `muster serve`, and the configuration that they stand for.
type etcdConfig struct {
	server.Config
	*Flags
}

func TestEtcdsDefaultsAreAClusterOfOne(t *testing.T) {
	r, cfg, err := parseEtcd(t, nil)
	if err != nil {
		t.Fatal(err)
	}
	if !cfg.Node.Single || cfg.Node.JoinOnly || len(cfg.Node.Seeds) > 0 || cfg.Node.Name != "default" ||
		cfg.Node.DataDir != "default.etcd" || cfg.Node.Cluster != "etcd-cluster" ||
		cfg.Listen != "http://localhost:2379" || cfg.Node.PeerListen != "localhost:2380" ||
		cfg.Node.PeerAdvertise != "localhost:2380" || len(r.Ignored)+len(r.Notes) > 0 {
		t.Errorf("%+v, %+v", cfg, r)
	}
}

// --initial-cluster decides whether a node founds a cluster of one. --initial-cluster-state
// matters only for a node that is alone in the list: with "existing" it must not found one.
func TestInitialClusterIsTheSeeds(t *testing.T) {
	one := []string{"-name=a", "--initial-advertise-peer-urls", "http://h1:2380", "--listen-peer-urls=http://0.0.0.0:2380"}
	three := append(slices.Clip(one), "--initial-cluster", "c=http://h3:2380,b=http://h2:2380,a=http://h1:2380,b=http://h2:7001")
	for name, tt := range map[string]struct {
		args           []string
		single, nobody bool
		seeds          string
	}{
		"alone":             {one, true, false, ""},
		"alone in the list": {append(slices.Clip(one), "--initial-cluster=a=http://h1:2380"), true, false, ""},
		"commas too many": {append(slices.Clip(one), "--initial-cluster=,a=http://h1:2380,,b=http://h2:2380,"),
			false, false, "h1:2380,h2:2380"},
		"three": {three, false, false, "h1:2380,h2:2380,h3:2380"},
		"three, said to be new": {append(slices.Clip(three), "--initial-cluster-state", "new"),
			false, false, "h1:2380,h2:2380,h3:2380"},
		"three, said to exist": {append(slices.Clip(three), "--initial-cluster-state", "existing"),
			false, false, "h1:2380,h2:2380,h3:2380"},
		"itself alone, said to exist": {append(slices.Clip(one), "--initial-cluster-state", "existing"), false, true, ""},
	} {
		r, cfg, err := parseEtcd(t, nil, tt.args...)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if cfg.Node.Single != tt.single || cfg.Node.JoinOnly || strings.Contains(fmt.Sprint(r.NoCluster), "nobody to join") != tt.nobody ||
			strings.Join(cfg.Node.Seeds, ",") != tt.seeds || cfg.Node.PeerListen != "0.0.0.0:2380" || cfg.Node.PeerAdvertise != "h1:2380" {
			t.Errorf("%s: %+v", name, cfg)
		}
	}
}

// A member listens on all its peer URLs, and advertises one: the one that is listed in
// --initial-cluster, exactly as it is written there.
func TestSeveralPeerURLs(t *testing.T) {
	for name, tt := range map[string]struct {
		args        []string
		listen, own string // own without an asterisk; with one: of some address of this machine
		seeds, note string
	}{
		"two are listened on": {[]string{"--listen-peer-urls=http://10.0.0.1:1,http://127.0.0.1:2"},
			"10.0.0.1:1,127.0.0.1:2", "10.0.0.1:1", "", ""},
		"two are advertised": {[]string{"--initial-advertise-peer-urls=http://h1:1,http://h2:1"},
			"localhost:2380", "h1:1", "", "is advertised to the other members"},
		"the second is listed": {[]string{"--initial-advertise-peer-urls=http://h1:1,http://h2:1",
			"--initial-cluster=b=http://h3:1,default=http://h2:1,default=http://h1:1"}, "localhost:2380",
			"h2:1", "h3:1,h2:1", "is advertised to the other members"},
		"the list alone says it": {[]string{"--listen-peer-urls=http://0.0.0.0:2380",
			"--initial-cluster=default=http://localhost:2380"}, "0.0.0.0:2380", "localhost:2380", "", ""},
		"the loopback interface's": {[]string{"--initial-cluster=default=http://127.0.0.1:2380",
			"--initial-advertise-peer-urls=http://LOCALHOST:2380"}, "localhost:2380", "127.0.0.1:2380", "", ""},
		"every address of a machine": {[]string{"--initial-cluster=default=http://0.0.0.0:2380",
			"--initial-advertise-peer-urls=http://0.0.0.0:2380"}, "localhost:2380", "0.0.0.0:2380", "", ""},
		"nothing is advertised": {[]string{"--listen-peer-urls=http://0.0.0.0:2380"}, "0.0.0.0:2380", "*:2380", "", ""},
		"TCP and a Unix socket": {[]string{"--listen-peer-urls=http://127.0.0.1:1,unix://localhost:2"},
			"127.0.0.1:1,localhost:2", "127.0.0.1:1", "", ""},
	} {
		r, cfg, err := parseEtcd(t, nil, tt.args...)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		n := cfg.Node
		own := n.PeerAdvertise == tt.own
		if port, any := strings.CutPrefix(tt.own, "*"); any {
			own = strings.HasSuffix(n.PeerAdvertise, port) && !strings.HasPrefix(n.PeerAdvertise, "0.0.0.0")
		}
		if notes := strings.Join(r.Notes, "\n"); n.PeerListen != tt.listen || !own || strings.Join(n.Seeds, ",") != tt.seeds ||
			n.Single != (tt.seeds == "") || !strings.Contains(notes, tt.note) || tt.note == "" && notes != "" {
			t.Errorf("%s: %q, %q, %q, %q", name, n.PeerListen, n.PeerAdvertise, n.Seeds, notes)
		}
	}
}

func TestEtcdsFlagsBecomeOurs(t *testing.T) {
	r, cfg, err := parseEtcd(t, []string{"ETCD_NAME=n", "ETCD_HEARTBEAT_INTERVAL=50", "ETCD_PORT=tcp://1.2.3.4", "ETCD_ELECTION_TIMEOUT=9"},
		"--listen-client-urls=https://10.0.0.1:2379,http://127.0.0.1:2379",
		"--listen-client-http-urls=http://127.0.0.1:2381", "--advertise-client-urls=https://a.example:2379,https://b.example:2379",
		"--election-timeout=700", "--initial-cluster-token=t", "--log-level=panic", "--log-format=json",
		"--cert-file=c", "--key-file=k", "--trusted-ca-file=ca", "--client-cert-file=cc",
		"--client-key-file=ck", "--auto-tls", "--tls-min-version=TLS1.3", "--client-cert-allowed-hostname=x,y",
		"--listen-peer-urls=https://127.0.0.1:2380", "--peer-cert-file=pc", "--peer-key-file=pk",
		"--peer-trusted-ca-file=pca", "--peer-client-cert-auth", "--peer-auto-tls",
		"--snapshot-count=10000", "--pre-vote=true", "--experimental-warning-apply-duration=1s", "--force-new-cluster=false")
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Node.Name != "n" || cfg.Node.DataDir != "n.etcd" || cfg.Node.Cluster != "t" ||
		cfg.Node.HeartbeatInterval != 50*time.Millisecond || cfg.Node.ElectionTimeout != 700*time.Millisecond ||
		cfg.Listen != "https://10.0.0.1:2379,http://127.0.0.1:2379,http://127.0.0.1:2381" ||
		cfg.Advertise != "https://a.example:2379,https://b.example:2379" ||
		cfg.LogLevel != "panic" || cfg.LogFormat != "json" {
		t.Errorf("%+v", cfg)
	}
	if cfg.TLS.CertFile != "c" || cfg.TLS.KeyFile != "k" || cfg.TLS.ClientCertFile != "cc" || cfg.TLS.ClientKeyFile != "ck" ||
		cfg.TLS.CAFile != "ca" || !cfg.TLS.ClientAuth || cfg.TLS.Auto || cfg.TLS.MinVersion != "TLS1.3" ||
		len(cfg.TLS.AllowedHostnames) != 2 ||
		cfg.Node.PeerTLS.CertFile != "pc" || cfg.Node.PeerTLS.KeyFile != "pk" || cfg.Node.PeerTLS.CAFile != "pca" {
		t.Errorf("%+v, %+v", cfg.TLS, cfg.Node.PeerTLS)
	}
	if got := strings.Join(r.Ignored, " "); got != "--snapshot-count --warning-apply-duration" {
		t.Errorf("reported as ignored: %s", got)
	}
	if notes := strings.Join(r.Notes, "\n"); len(r.Notes) != 1 || !strings.Contains(notes, "ETCD_PORT") {
		t.Errorf("%q", notes)
	}
}

func TestEtcdsFlagsThatCantBeHad(t *testing.T) {
	dir := t.TempDir()
	for _, tt := range []struct {
		want string
		args []string
	}{
		{"-nonsense", []string{"--nonsense"}},
		{"\"gateway\" is not a flag", []string{"gateway", "start"}},
		{"--discovery is not supported", []string{"--discovery=http://d"}},
		{"exclude each other", []string{"--discovery-srv=example.org", "--initial-cluster=default=http://h1:1"}},
		{"or set --peer-auto-tls", []string{"--listen-peer-urls=https://127.0.0.1:1"}},
		{"requires --peer-trusted-ca-file", []string{"--listen-peer-urls=https://127.0.0.1:1",
			"--peer-cert-file=c", "--peer-key-file=k", "--peer-client-cert-auth"}},
		{"--trusted-ca-file", []string{secureClients, "--cert-file=c", "--key-file=k", "--client-cert-auth"}},
		{"--trusted-ca-file", []string{secureClients, "--cert-file=c", "--key-file=k", "--client-cert-auth=True"}},
		{"for two members", []string{"--initial-cluster=default=http://localhost:2380,b=http://localhost:2380"}},
		{"want http://HOST:PORT", []string{"--listen-client-urls=localhost:2379"}},
		{"must contain b=http://localhost:2380", []string{"--name=b", "--initial-cluster=a=http://localhost:2380"}},
		{"want new or existing", []string{"--initial-cluster-state=old"}},
		{"--heartbeat-interval \"often\"", []string{"--heartbeat-interval=often"}},
		{"no such file", []string{"--config-file", filepath.Join(dir, "nowhere.yml")}},
	} {
		if _, _, err := parseEtcd(t, nil, tt.args...); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", tt.args, err, tt.want)
		}
	}
	// Both faults at once.
	if _, _, err := parseEtcd(t, nil, "--discovery=d", "--initial-cluster-state=old"); err == nil || strings.Count(err.Error(), "\n") != 1 {
		t.Errorf("%v", err)
	}
}

// Discovery is needed only until the node has become a member.
func TestV2DiscoveryIsRefusedOnlyAtTheFirstStart(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "member"), 0o700); err != nil {
		t.Fatal(err)
	}
	r, cfg, err := parseEtcd(t, nil, "--discovery=http://d", "--data-dir="+dir)
	if err != nil || r.NoCluster == nil || cfg.Node.Single {
		t.Errorf("%+v, %+v, %v", r, cfg.Node, err)
	}
}

// As in etcd, the default data directory follows the name.
func TestDefaultDataDirBesideAnother(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.MkdirAll("db.etcd/member", 0o700), os.MkdirAll(".etcd/member", 0o700)); err != nil {
		t.Fatal(err)
	}
	for name, warns := range map[string]bool{"db": false, "": false, "db.example.test": true} {
		r, cfg, err := parseEtcd(t, nil, "--name="+name)
		if err != nil || cfg.Node.DataDir != name+".etcd" || strings.Contains(fmt.Sprint(r.Notes), "set --data-dir") != warns {
			t.Errorf("%q: %s, %+v, %v", name, cfg.Node.DataDir, r, err)
		}
	}
}

// A flag is reported only if muster doesn't do what its value asks for.
func TestFlagsThatAskForWhatMusterDoesAreNotReported(t *testing.T) {
	const tls = "--listen-peer-urls=https://127.0.0.1:2380 --peer-cert-file=c --peer-key-file=k --peer-trusted-ca-file=ca "
	for line, want := range map[string]string{
		"--pre-vote --strict-reconfig-check --experimental-enable-lease-checkpoint --feature-gates=LeaseCheckpoint=true": "",
		"--enable-v2=false --unsafe-no-fsync=false --proxy=off --peer-client-cert-auth=false":                            "",

		tls + "--peer-client-cert-auth":       "",
		tls + "--peer-client-cert-auth=false": "--peer-client-cert-auth=false (always on)",
		"--pre-vote=false --enable-v2":        "--enable-v2 --pre-vote=false (always on)",
	} {
		if r, _, err := parseEtcd(t, nil, strings.Fields(line)...); err != nil || strings.Join(r.Ignored, " ") != want {
			t.Errorf("%s: got %+v, %v; want %q", line, r, err, want)
		}
	}
}

func TestEtcdsConfigurationFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etcd.conf.yml")
	if err := os.WriteFile(file, []byte(`
name: 'a'
data-dir:
heartbeat-interval: 200
election-timeout: 2000
initial-cluster: a=http://localhost:2380,b=http://localhost:2480
log-outputs: [stderr]
listen-client-urls: https://127.0.0.1:2379
client-transport-security:
  cert-file: c
  key-file: k
  client-cert-auth: true
  trusted-ca-file: ca
  allowed-hostname: [x]
peer-transport-security:
  client-cert-auth: true
`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, environ := range [][]string{{"ETCD_CONFIG_FILE=" + file, "ETCD_NAME=b"}, nil} {
		args := []string{"--name=c"} // the file takes the place of all else
		if environ == nil {
			args = append(args, "--config-file", file)
		}
		r, cfg, err := parseEtcd(t, environ, args...)
		if err != nil {
			t.Fatal(err)
		}
		if cfg.Node.Name != "a" || cfg.Node.DataDir != "a.etcd" || cfg.Node.HeartbeatInterval != 200*time.Millisecond ||
			len(cfg.Node.Seeds) != 2 || !cfg.TLS.ClientAuth || cfg.TLS.CertFile != "c" || len(cfg.TLS.AllowedHostnames) != 1 ||
			strings.Join(r.Ignored, " ") != "--peer-client-cert-auth (--listen-peer-urls has http, so members connect without TLS)" {
			t.Errorf("%+v, %s", cfg, r.Ignored)
		}
	}
}

// Unknown keys are ignored and reported. The last of several values counts. With a
// configuration file, flags and variables don't count.
func TestUnknownKeysOfEtcdsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etcd.conf.yml")
	parseFile := func(text string) (*etcdflags.Result, etcdConfig, error) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return parseEtcd(t, []string{"ETCD_PORT=tcp://1.2.3.4:5", "ETCD_LOG_LEVEL=debug"}, "--name=c", "--config-file", file)
	}
	r, cfg, err := parseFile(`data-dri: a
colours: {of: [x, {y: z}]}
1: 2
Heartbeat-Interval: 200
name: a
name: b
client-transport-security: {cert: c, key-fiel: k, allowed-cn: []}
socket-options: {reuse-port: true, linger: 1}
discovery-config: {token: "", client: {endpoints: []}}
`)
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Node.Name != "b" || cfg.Node.HeartbeatInterval != 200*time.Millisecond || cfg.TLS.CertFile != "" || cfg.LogLevel != "info" {
		t.Errorf("%+v", cfg)
	}
	want := []string{
		"--config-file replaces all flags and environment variables of etcd; ignored: --log-level --name",
		"--config-file " + file + " has keys that etcd doesn't have; they were ignored: data-dri (line 1; " +
			"did you mean data-dir?), colours (line 2), 1 (line 3), " +
			"client-transport-security.cert (line 7), client-transport-security.key-fiel (line 7; did you mean key-file?), " +
			"socket-options.linger (line 8)",
	}
	if !slices.Equal(r.Notes, want) || strings.Join(r.Ignored, " ") != "--socket-reuse-port" {
		t.Errorf("%q\n%q\n%q", r.Notes, want, r.Ignored)
	}
	for text, want := range map[string]string{
		"name: {a: b}\n":                 ":1: name: want a value",
		"- name\n":                       ":1: want lines of",
		"peer-transport-security: [a]\n": ":1: peer-transport-security: want lines of",
		"&a {<<: *a}\n":                  ":1: the alias *a is part of its own value",
		"a: *b\n":                        "unknown anchor",
		"discovery-config: {client: {endpoints: [h:1]}}\n": "set both, or none",
		"listen-client-urls: https://127.0.0.1:1\n" +
			"client-transport-security: {cert-file: c, key-file: k, client-cert-auth: true, trusted-ca: ca}": "--trusted-ca-file",
	} {
		if _, _, err := parseFile(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
	if r, cfg, err := parseFile("name: a\n---\nname: b\n"); err != nil || cfg.Node.Name != "a" ||
		!strings.Contains(fmt.Sprint(r.Notes), ":2: a further YAML document") {
		t.Errorf("a second document: %+v, %v", r, err)
	}
	if _, cfg, err := parseFile("name: a\nx: &x {name: b, heartbeat-interval: 50}\n<<: *x\n"); err != nil ||
		cfg.Node.HeartbeatInterval != 50*time.Millisecond {
		t.Errorf("what is merged in: %v", err)
	}
}

// Unknown variables are ignored, and reported in one line.
func TestUnknownVariablesOfEtcds(t *testing.T) {
	r, _, err := parseEtcd(t, []string{"ETCD_PORT=tcp://1.2.3.4:5", "ETCD_DATADIR=a", "ETCD_UNSUPPORTED_ARCH=arm64", "ETCDCTL_API=3"})
	want := []string{"environment variables that etcd doesn't have were ignored: ETCD_DATADIR (did you mean ETCD_DATA_DIR?), ETCD_PORT"}
	if err != nil || !slices.Equal(r.Notes, want) {
		t.Errorf("%v, %q", err, r.Notes)
	}
}

// TestEtcdsPeerSecurity: as in etcd, --listen-peer-urls decides whether members use TLS,
// and certificate files have priority over --peer-auto-tls.
func TestEtcdsPeerSecurity(t *testing.T) {
	secure := []string{"--listen-peer-urls=https://127.0.0.1:1"}
	files := []string{"--peer-cert-file=c", "--peer-key-file=k", "--peer-trusted-ca-file=ca"}
	for name, tt := range map[string]struct {
		args    []string
		want    muster.PeerTLS
		ignored string // part of a message about ignored flags
	}{
		"plain":     {nil, muster.PeerTLS{}, ""},
		"their own": {append(secure, "--peer-auto-tls"), muster.PeerTLS{Auto: true}, ""},
		"their own, and more": {append(secure, "--peer-auto-tls", "--peer-client-cert-auth", "--peer-crl-file=x"),
			muster.PeerTLS{Auto: true}, "--peer-crl-file --peer-client-cert-auth (with --peer-auto-tls"},
		"their own, plain": {[]string{"--peer-auto-tls"}, muster.PeerTLS{}, "without TLS"},
		"files, plain":     {append(files, "--peer-cert-allowed-cn=a"), muster.PeerTLS{}, "without TLS"},
		"files":            {append(slices.Clone(files), secure...), muster.PeerTLS{CertFile: "c", KeyFile: "k", CAFile: "ca"}, ""},
		"files before their own": {append(slices.Clone(files), "--peer-auto-tls", secure[0]),
			muster.PeerTLS{CertFile: "c", KeyFile: "k", CAFile: "ca"}, ""},
		"files, names and a list": {append(slices.Clone(files), "--peer-crl-file=x", "--peer-cert-allowed-cn=a,b", secure[0]),
			muster.PeerTLS{CertFile: "c", KeyFile: "k", CAFile: "ca", CRLFile: "x", AllowedCNs: []string{"a", "b"}}, ""},
		"files without authority": {append(slices.Clone(files[:2]), secure[0]),
			muster.PeerTLS{CertFile: "c", KeyFile: "k", SystemRoots: true}, ""},
		"files for each side": {append(slices.Clone(files), "--peer-client-cert-file=cc", "--peer-client-key-file=ck",
			secure[0]), muster.PeerTLS{CertFile: "c", KeyFile: "k", CAFile: "ca", ClientCertFile: "cc", ClientKeyFile: "ck"}, ""},
		"files and hosts": {append(slices.Clone(files), "--peer-cert-allowed-hostname=a", secure[0]),
			muster.PeerTLS{CertFile: "c", KeyFile: "k", CAFile: "ca", AllowedHostnames: []string{"a"}}, ""},
	} {
		r, cfg, err := parseEtcd(t, nil, tt.args...)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		ignored := strings.Join(r.Ignored, "\n")
		tt.want.Rolling, tt.want.PlainPeers = true, strings.Contains(name, "plain")
		if fmt.Sprint(cfg.Node.PeerTLS) != fmt.Sprint(tt.want) || !strings.Contains(ignored, tt.ignored) ||
			tt.ignored == "" && ignored != "" {
			t.Errorf("%s: %+v, %q", name, cfg.Node.PeerTLS, ignored)
		}
	}
}

// etcd reads its file as YAML 1.1, in which yes and off are booleans.
func TestYesAndNoInTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "etcd.yml")
	if err := os.WriteFile(path, []byte("name: yes\nenable-pprof: Yes\nenable-grpc-gateway: off\nforce-new-cluster: no\n"),
		0o600); err != nil {
		t.Fatal(err)
	}
	_, cfg, err := parseEtcd(t, nil, "--config-file", path)
	if err != nil || cfg.Node.Name != "yes" || !cfg.HTTP.Profiles || !cfg.HTTP.NoGateway {
		t.Errorf("%+v, %v", cfg, err)
	}
}

func TestInvalidBooleanDoesNotTurnClientAuthOff(t *testing.T) {
	_, _, err := parseEtcd(t, nil, "--auto-tls", "--client-cert-auth=required")
	if err == nil || !strings.Contains(err.Error(), "want true or false") {
		t.Errorf("error %v, want one about the value", err)
	}
}

func TestTracingInEverySpelling(t *testing.T) {
	want := server.Tracing{Enabled: true, Address: "127.0.0.1:5", ServiceName: "etcd", InstanceID: "a", SamplingRate: 7}
	for _, prefix := range []string{"", "experimental-"} {
		var args, env, lines []string
		for name, v := range map[string]string{
			"enable-distributed-tracing": "true", "distributed-tracing-address": "127.0.0.1:5",
			"distributed-tracing-instance-id": "a", "distributed-tracing-sampling-rate": "7",
		} {
			args = append(args, strings.TrimSuffix("--"+prefix+name+"="+v, "=true"))
			env = append(env, "ETCD_"+strings.ToUpper(strings.ReplaceAll(prefix+name, "-", "_"))+"="+v)
			lines = append(lines, prefix+name+": "+v)
		}
		path := filepath.Join(t.TempDir(), "etcd.yml")
		if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, in := range []struct{ env, args []string }{{args: args}, {env: env}, {args: []string{"--config-file", path}}} {
			if r, cfg, err := parseEtcd(t, in.env, in.args...); err != nil || cfg.Tracing != want || len(r.Ignored) > 0 {
				t.Errorf("%v: got %+v, %+v, %v; want %+v", in, cfg.Tracing, r, err, want)
			}
		}
	}
}

func TestNewNodeUsesPlainTextOnlyIfItsFlagsSaySo(t *testing.T) {
	for _, tt := range []struct {
		listen, initial string
		want            bool
	}{
		{"https://127.0.0.1:1", "a=https://127.0.0.1:1,b=https://127.0.0.1:2", false},
		{"https://127.0.0.1:1", "a=http://127.0.0.1:1,b=http://127.0.0.1:2", false}, // older than the move
		{"https://127.0.0.1:1", "a=https://127.0.0.1:1,b=http://127.0.0.1:2", true},
		{"https://127.0.0.1:1,http://127.0.0.1:3", "a=https://127.0.0.1:1,b=https://127.0.0.1:2", true},
	} {
		_, cfg, err := parseEtcd(t, nil, "--name=a", "--peer-auto-tls", "--listen-peer-urls="+tt.listen, "--initial-cluster="+tt.initial)
		if p := cfg.Node.PeerTLS; err != nil || !p.Auto || p.PlainPeers != tt.want {
			t.Errorf("%s, %s: %+v, %v", tt.listen, tt.initial, p, err)
		}
	}
}

// A cluster that speaks only TLS must not begin to accept plain text because of a list from its first start.
// A node that was started but has not joined yet still believes its list.
func TestOutdatedListAllowsNoPlainText(t *testing.T) {
	for made, want := range map[string]bool{"machine": true, "member/mark": true, "snapshot/1": false, "member/snap/db": false} {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, made), 0o700); err != nil {
			t.Fatal(err)
		}
		_, cfg, err := parseEtcd(t, nil, "--data-dir="+dir, "--name=a", "--peer-auto-tls", "--listen-peer-urls=https://127.0.0.1:1",
			"--initial-cluster=a=https://127.0.0.1:1,b=http://127.0.0.1:2")
		if err != nil || cfg.Node.PeerTLS.PlainPeers != want {
			t.Errorf("with %s: %+v, %v", made, cfg.Node.PeerTLS, err)
		}
	}
}
