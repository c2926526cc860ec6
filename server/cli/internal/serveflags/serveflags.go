// Package serveflags defines the flags of `muster serve`, and turns them into the
// configuration of a server.
package serveflags

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/discovery/spec"
	"github.com/musterhq/muster/internal/textfile"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

// Flags holds the values of the flags. Each flag can also be set by an environment
// variable and by a key of the configuration file.
type Flags struct {
	// Server has the values of the flags that need no conversion; [Flags.ServerConfig] adds the others. A caller may
	// set fields before that call, such as those that have no flag.
	Server server.Config

	LogLevel, LogFormat string
	LogOutputs          []string
	LogRotation         string // see [cmdline.OpenLog]; set only with EtcdFlags
	EtcdFlags           bool
	EtcdWALDir          string // where etcd has left its log; set only with EtcdFlags
	EtcdForceNew        bool   // etcd's --force-new-cluster applies to this start
	StatefulSet         bool
	ZoneLabel           string

	set              *pflag.FlagSet
	discover         []string
	joinTokenFile    string
	tokenFile        string
	token            string
	podToken         bool
	role             string
	witness          bool
	gateway          bool
	auditReads       bool
	compaction       struct{ mode, retention string }
	initialRetention time.Duration
	rootPasswordFile string
}

// groups are the sections of the help.
var groups = []struct {
	title    string
	register func(*Flags, *pflag.FlagSet)
}{
	{"This node", (*Flags).registerIdentity},
	{"How it finds its cluster", (*Flags).registerForming},
	{"TLS with a cluster token, the recommended way (docs/operate/security.md)", (*Flags).registerToken},
	{"Connections between members", (*Flags).registerPeers},
	{"Connections from clients", (*Flags).registerClients},
	{"TLS for clients with your own certificates", (*Flags).registerTLS},
	{"Authentication (docs/operate/security.md)", (*Flags).registerAuth},
	{"Limits and history of keys", (*Flags).registerStore},
	{"Backups (docs/operate/backup.md)", (*Flags).registerBackup},
	{"Timing, snapshots and checks", (*Flags).registerTiming},
	{"Traces (docs/operate/monitoring.md)", (*Flags).registerTracing},
	{"Log and configuration", (*Flags).registerLog},
}

// New registers the flags.
func New(set *pflag.FlagSet) *Flags {
	f := &Flags{set: set}
	for _, g := range groups {
		g.register(f, set)
	}
	return f
}

func (f *Flags) registerIdentity(set *pflag.FlagSet) {
	n := &f.Server.Node
	set.StringVar(&n.Name, "name", "", "name of this node, unique in the cluster (default: the host name)")
	set.StringVar(&n.DataDir, "data-dir", "",
		"directory for this node's data and identity; not to be shared or copied (default: NAME.muster)")
	set.StringVar(&n.Cluster, "cluster", "muster", "name of the cluster; nodes of a cluster with another name are refused")
	set.StringVar(&n.Zone, "zone", "", "failure domain of this node, such as its rack or data center")
	set.StringVar(&f.role, "role", "data",
		describeRoles()+" (docs/operate/members/witness.md)")
	set.BoolVar(&f.witness, "witness", false, "the same as --role witness: be the third vote for two members, and store no keys")
	set.StringVar(&n.PinFile, "pin-file", "",
		"file outside --data-dir that stores the ID of the cluster, "+
			"so that a node that lost its disk can't join or found another one (default: none)")
}

func (f *Flags) registerForming(set *pflag.FlagSet) {
	n := &f.Server.Node
	set.BoolVar(&n.Single, "single", false, "found a cluster of this node alone; other nodes can join it later")
	set.StringSliceVar(&n.Seeds, "seeds", nil,
		"peer addresses of all founding members, the same list on each of them; with --expect or --join-only, addresses of any other nodes")
	set.IntVar(&n.Expect, "expect", 0,
		"number of nodes that found the cluster together, if the founders are not listed in advance; "+
			"must be more than half of all nodes that will be started")
	set.StringSliceVar(&f.discover, "discover", nil, "how to find other nodes, with --expect or --join-only; one or more of:\n"+spec.Forms)
	set.BoolVar(&n.JoinOnly, "join-only", false, "join a cluster that exists; never found one")
	set.BoolVar(&f.StatefulSet, "statefulset", false,
		"run as a pod of a Kubernetes StatefulSet, whose number of replicas decides who is a member (docs/operate/deployment/helm.md)")
	set.StringVar(&f.ZoneLabel, "zone-label", "",
		"with --statefulset, the label of the Kubernetes node whose value is the default of --zone")
	set.StringVar(&f.joinTokenFile, "join-token-file", "",
		"file with the join token, a secret that only admits nodes; prefer --token-file; if it has several lines, "+
			"the node sends the first and accepts all, so that the join token can be changed")
}

func (f *Flags) registerPeers(set *pflag.FlagSet) {
	n, c := &f.Server.Node, &f.Server.Node.PeerTLS
	set.StringVar(&n.PeerListen, "peer-listen", "127.0.0.1:2380", "address to listen on for other members; separate several by commas")
	set.StringVar(&n.PeerAdvertise, "peer-advertise", "",
		"address at which other members can reach this one (default: the first of --peer-listen)")
	set.StringVar(&c.CertFile, "peer-tls-cert", "", "file with the certificate (PEM) of this member; turns on TLS between members")
	set.StringVar(&c.KeyFile, "peer-tls-key", "", "file with the private key (PEM) of --peer-tls-cert")
	set.StringVar(&c.CAFile, "peer-tls-ca", "",
		"file with the certificate (PEM) of the authority that signs the members' certificates; it must not sign any others")
	set.BoolVar(&c.SystemRoots, "peer-tls-system-roots", false,
		"instead of --peer-tls-ca, trust the authorities that this system trusts; "+
			"this verifies the host that a member connects to, but not who connects; set it on all members or on none")
	set.StringVar(&c.ClientCertFile, "peer-tls-client-cert", "",
		"file with the certificate (PEM) for connections that this member opens to others (default: --peer-tls-cert)")
	set.StringVar(&c.ClientKeyFile, "peer-tls-client-key", "", "file with the private key (PEM) of --peer-tls-client-cert")
	set.StringVar(&c.CRLFile, "peer-crl-file", "", "file with the list (PEM or DER) of revoked member certificates")
	set.StringSliceVar(&c.AllowedCNs, "peer-cert-allowed-cn", nil, "accept only member certificates with one of these common names")
	set.StringSliceVar(&c.AllowedHostnames, "peer-cert-allowed-hostname", nil,
		"accept only member certificates for one of these host names or IP addresses")
	set.BoolVar(&c.Auto, "peer-auto-tls", false,
		"use TLS between members with self-signed certificates, which encrypts but doesn't verify who connects; "+
			"set it on all members or on none")
}

func (f *Flags) registerClients(set *pflag.FlagSet) {
	c, g, h := &f.Server, &f.Server.GRPC, &f.Server.HTTP
	set.StringVar(&c.Listen, "listen", "127.0.0.1:2379",
		"address to listen on for clients; separate several by commas; http://HOST:PORT accepts plain text even if TLS is on; "+
			"unix://FILE, or unixs://FILE with TLS, is a Unix socket")
	set.StringVar(&c.Advertise, "advertise", "",
		"address at which clients can reach this member; separate several by commas; other members use the first (default: --listen)")
	set.StringVar(&c.ListenMetrics, "listen-metrics", "",
		"more addresses for /metrics, /health, /livez and /readyz, in the form of --listen (default: none)")
	set.StringVar(&c.Metrics, "metrics", "basic", "basic, or extensive for additional histograms of gRPC latencies")
	set.BoolVar(&f.gateway, "enable-grpc-gateway", true, "serve the etcd v3 API as JSON over HTTP, too, under /v3/")
	set.BoolVar(&h.Profiles, "enable-pprof", false, "serve Go profiles of this process under /debug/pprof/")
	set.StringSliceVar(&h.CORS, "cors", nil,
		"web sites (origins) whose pages may read and write keys over HTTP; * allows all; no page may use /v1/ (default: none)")
	set.StringSliceVar(&h.HostWhitelist, "host-whitelist", nil,
		"host names that plain HTTP requests may be addressed to, as a protection against DNS rebinding; * allows all "+
			"(default: browsers may use only IP addresses and the names of this member, and other clients any name)")
	config.DurationVar(set, &g.KeepaliveMinTime, "grpc-keepalive-min-time", 5*time.Second,
		"shortest interval between a client's pings; clients that ping more often are disconnected")
	config.DurationVar(set, &g.KeepaliveInterval, "grpc-keepalive-interval", 2*time.Hour,
		"how long a client may be silent before the server pings it")
	config.DurationVar(set, &g.KeepaliveTimeout, "grpc-keepalive-timeout", 20*time.Second,
		"how long the server waits for the response to a ping before it disconnects the client")
	set.Uint32Var(&g.MaxConcurrentStreams, "max-concurrent-streams", math.MaxUint32,
		"maximum number of simultaneous requests and streams on one client connection")
	set.BoolVar(&g.Reflection, "grpc-reflection", false, "let clients query which gRPC services and messages there are")
}

func (f *Flags) registerTLS(set *pflag.FlagSet) {
	c := &f.Server.TLS
	set.StringVar(&c.CertFile, "tls-cert", "", "file with the certificate (PEM) that clients see; turns on TLS for clients")
	set.StringVar(&c.KeyFile, "tls-key", "", "file with the private key (PEM) of --tls-cert")
	set.StringVar(&c.CAFile, "tls-ca", "",
		"file with the certificate (PEM) of the authority that signs the certificates of clients and of the members' client ports; "+
			"clients then need such a certificate")
	set.BoolVar(&c.ClientAuth, "tls-client-auth", false,
		"accept only clients with a certificate that --tls-ca has signed; =false admits clients without one, such as those with a password "+
			"(default: true with --tls-ca)")
	set.StringVar(&c.ClientCertFile, "tls-client-cert", "",
		"file with the certificate (PEM) that muster healthcheck presents to this member (default: --tls-cert)")
	set.StringVar(&c.ClientKeyFile, "tls-client-key", "", "file with the private key (PEM) of --tls-client-cert")
	set.BoolVar(&c.Auto, "auto-tls", false,
		"use TLS for clients with a self-signed certificate, which is kept in --data-dir; clients can't verify it")
	set.StringVar(&c.CRLFile, "client-crl-file", "", "file with the list (PEM or DER) of revoked client certificates")
	set.StringSliceVar(&c.AllowedHostnames, "client-cert-allowed-hostname", nil,
		"accept only client certificates for one of these host names")
	set.StringSliceVar(&c.AllowedCNs, "client-cert-allowed-cn", nil, "accept only client certificates with one of these common names")
	set.StringVar(&c.MinVersion, "tls-min-version", "TLS1.2", "oldest TLS version for clients: TLS1.2 or TLS1.3")
	set.StringVar(&c.MaxVersion, "tls-max-version", "", "newest TLS version for clients (default: the newest)")
	set.StringSliceVar(&c.CipherSuites, "cipher-suites", nil,
		"cipher suites for clients with TLS 1.2, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 (default: Go's choice)")
}

func (f *Flags) registerAuth(set *pflag.FlagSet) {
	c := &f.Server.Auth
	set.StringVar(&c.Token, "auth-token", "simple",
		"type of the login tokens that users get when they log in: simple, "+
			"or jwt,sign-method=METHOD,pub-key=FILE,priv-key=FILE,ttl=TIME with the same keys on every member")
	config.DurationVar(set, &c.TokenTTL, "auth-token-ttl", 5*time.Minute, "how long a simple login token stays valid if it is not used")
	set.StringVar(&f.rootPasswordFile, "root-password-file", "",
		"file with a password for the user root; the member creates root and enables authentication before it serves a key; "+
			"changes nothing if authentication is enabled already")
	set.IntVar(&c.BcryptCost, "bcrypt-cost", 10,
		"cost of password hashes, from 4 to 31; each step doubles the time to check or guess a password")
	set.StringVar(&f.Server.Audit.File, "audit-log", "",
		"file to which a line of JSON is appended for each request: who did what, and the result; "+
			"- is standard output (docs/operate/security/audit.md; default: none)")
	set.BoolVar(&f.auditReads, "audit-reads", true, "with --audit-log, record reads too; refused reads are always recorded")
}

// registerStore registers the key-value store's flags. Flags shared with etcd have the same meaning as in etcd.
func (f *Flags) registerStore(set *pflag.FlagSet) {
	l := &f.Server.Limits
	config.SizeVar(set, &l.QuotaBytes, "quota-backend-bytes", 0,
		"maximum size of the store; above it, puts are refused and the alarm NOSPACE is raised (default: no limit)")
	set.IntVar(&l.TxnOps, "max-txn-ops", 128, "maximum number of operations in a transaction")
	config.SizeVar(set, &l.RequestBytes, "max-request-bytes", 3<<19, "maximum size of a write; at most 32 MiB")
	set.StringVar(&f.compaction.mode, "auto-compaction-mode", "periodic",
		"what --auto-compaction-retention counts: periodic for time, or revision for revisions")
	f.compaction.retention = "0"
	config.Text("duration", parseRetention).Var(set, &f.compaction.retention, "auto-compaction-retention",
		"how much history to keep: a duration such as 30m or 7d (without a unit: hours) or a number of revisions; "+
			"0 keeps everything until a client compacts it")
	config.DurationVar(set, &f.initialRetention, "initial-auto-compaction-retention", 0,
		"the default of --auto-compaction-retention, but only in a cluster that had this flag when it was founded, restored or imported")
	set.StringVar(&f.Server.SnapshotTempDir, "snapshot-temp-dir", "",
		"directory in which snapshots for clients are prepared; fastest with room for three times the data "+
			"(default: inside the data directory)")
	config.SizeVar(set, &f.Server.CacheBytes, "cache-bytes", cmdline.CgroupLimit().CacheBytes(128<<20),
		"the most bytes of the store to cache in memory; the default is at most an eighth of the container's or service's memory limit")
	config.SizeVar(set, &l.ResponseBytes, "response-memory-bytes", cmdline.ProcessLimit().ResponseBytes(),
		"how many bytes large responses may use together until they are sent; further requests for large responses wait; "+
			"the default is a quarter of the memory limit or of GOMEMLIMIT, if there is one")
	config.SizeVar(set, &l.MaxResponseBytes, "max-response-bytes", int64(cmdline.CgroupLimit())/2,
		"refuse a request whose response needs more memory than this; 0 refuses none; "+
			"the default is half of the container's or service's memory limit, if there is one")
	memory := int64(cmdline.ProcessLimit())
	set.IntVar(&l.Watches, "max-watches", cmp.Or(int(memory/etcdapi.MemoryPerWatch), etcdapi.DefaultMaxWatches),
		"maximum number of watches on this member; the default is one for each 4 KiB of the memory limit, if there is one")
	set.IntVar(&l.Streams, "max-streams", cmp.Or(int(memory/etcdapi.MemoryPerStream), etcdapi.DefaultMaxStreams),
		"maximum number of open streams on this member, such as those of watches and keep-alives; "+
			"the default is one for each 128 KiB of the memory limit, if there is one")
}

// parseRetention parses --auto-compaction-retention. It assumes periodic mode, because --auto-compaction-mode may not
// have been parsed yet. A revision count is accepted too, since it parses as a number of hours.
func parseRetention(text string) (time.Duration, error) {
	period, _, err := etcdflags.ParseAutoCompaction("periodic", text)
	if err != nil {
		return 0, errors.New("want a duration, such as 30m or 7d, or a number of hours or revisions")
	}
	return period, nil
}

func (f *Flags) registerTiming(set *pflag.FlagSet) {
	n := &f.Server.Node
	config.DurationVar(set, &n.HeartbeatInterval, "heartbeat-interval", 100*time.Millisecond, "time between the leader's heartbeats")
	config.DurationVar(set, &n.ElectionTimeout, "election-timeout", time.Second,
		"time without a leader before an election starts; at least five heartbeats")
	config.SizeVar(set, &n.SnapshotLogBytes, "snapshot-log-bytes", 64<<20,
		"how many bytes the log grows between snapshots; after a snapshot, older log is deleted")
	config.SizeVar(set, &n.SnapshotSendBytesPerSecond, "snapshot-send-rate", 0,
		"how many bytes of a snapshot to send per second (default: no limit)")
	set.IntVar(&f.Server.StoreFormat, "store-format", 0,
		"how this member stores large values: 2 keeps them in blob files, which needs fewer disk writes; "+
			"1 avoids that experimental feature of the storage engine (default: 2)")
	config.DurationVar(set, &n.ScrubInterval, "scrub-interval", time.Minute,
		"pause between two checks of all files for damage, which read up to 8 MiB per second; a negative value checks none")
	config.DurationVar(set, &f.Server.SlowRequest, "warning-unary-request-duration", 300*time.Millisecond,
		"log requests that take longer than this, at most one per second; a negative value logs none")
	config.DurationVar(set, &f.Server.WatchProgressInterval, "watch-progress-notify-interval", 10*time.Minute,
		"how often to send progress notifications to watches that ask for them")
	config.DurationVar(set, &f.Server.CorruptCheck.Every, "corrupt-check-time", 0,
		"how often the leader compares the members' data; it raises the alarm CORRUPT for a member that differs (default: never)")
	set.BoolVar(&f.Server.NoDataComparison, "no-data-comparison", false,
		"don't start the background comparisons that report members whose data differs")
	set.BoolVar(&f.Server.CorruptCheck.AtStart, "initial-corrupt-check", false,
		"compare this member's data with the others' after the start")
}

func (f *Flags) registerTracing(set *pflag.FlagSet) {
	c := &f.Server.Tracing
	set.BoolVar(&c.Enabled, "enable-distributed-tracing", false, "send OpenTelemetry traces of requests to a collector")
	set.StringVar(&c.Address, "distributed-tracing-address", "localhost:4317",
		"address of a collector that accepts OTLP over gRPC; https://HOST:PORT uses TLS")
	set.IntVar(&c.SamplingRate, "distributed-tracing-sampling-rate", 0,
		"how many of a million requests without a trace context to trace (default: only requests that their callers trace)")
	set.StringVar(&c.ServiceName, "distributed-tracing-service-name", "muster", "name of the service in traces, the same on all members")
	set.StringVar(&c.InstanceID, "distributed-tracing-instance-id", "", "name of this member in traces (default: --name)")
}

func (f *Flags) registerLog(set *pflag.FlagSet) {
	set.StringVar(&f.LogLevel, "log-level", "info", "debug, info, warn or error")
	set.StringVar(&f.LogFormat, "log-format", "text", "text or json")
	set.StringSliceVar(&f.LogOutputs, "log-outputs", []string{"stderr"},
		"where to write the log: stderr, stdout, or names of files, to which lines are appended; separate several by commas")
	set.String("config", "", "YAML file with these flags as keys, without the dashes in front")
	set.BoolVar(&f.EtcdFlags, "etcd-flags", false,
		"accept etcd's flags, ETCD_... environment variables and configuration file instead of muster's flags")
	_ = set.SetAnnotation("etcd-flags", config.EtcdNames, slices.Concat(etcdflags.Names(), etcdflags.FileKeys(), []string{"config-file"}))
}

// NewLogger returns a logger that writes to w, with the level and the format of the flags.
func (f *Flags) NewLogger(w io.Writer) (*slog.Logger, error) {
	if f.EtcdFlags {
		return cmdline.NewEtcdLogger(w, f.LogLevel, f.LogFormat)
	}
	return cmdline.NewLogger(w, f.LogLevel, f.LogFormat)
}

// ServerConfig returns the configuration that the flags describe.
func (f *Flags) ServerConfig(log *slog.Logger) (server.Config, error) {
	cfg := f.Server
	n := &cfg.Node
	n.Logger = log
	cfg.HTTP.NoGateway = !f.gateway
	cfg.TLS.NoClientAuth = f.set.Changed("tls-client-auth") && !cfg.TLS.ClientAuth
	cfg.Backup.S3VirtualHosted = f.virtualHosted()
	cfg.Audit.NoReads = !f.auditReads
	switch { // package server takes zero for the default
	case cfg.Limits.TxnOps < 1 && !f.EtcdFlags:
		return cfg, wording.Errorf("{--max-txn-ops} %d: must be at least 1", cfg.Limits.TxnOps)
	case cfg.Limits.Watches < 1:
		return cfg, wording.Errorf("{--max-watches} %d: must be at least 1", cfg.Limits.Watches)
	case cfg.Limits.Streams < 1:
		return cfg, wording.Errorf("{--max-streams} %d: must be at least 1", cfg.Limits.Streams)
	case cfg.Limits.RequestBytes < 1:
		return cfg, wording.Errorf("{--max-request-bytes} %d: must be at least 1", cfg.Limits.RequestBytes)
	case f.ZoneLabel != "" && !f.StatefulSet:
		return cfg, wording.Errorf("{--zone-label} works only with {--statefulset}")
	case cfg.CacheBytes < 1<<20:
		return cfg, wording.Errorf("{--cache-bytes} %d: must be at least 1048576 (1 MiB)", cfg.CacheBytes)
	case cfg.Limits.ResponseBytes < 1<<20:
		return cfg, wording.Errorf("{--response-memory-bytes} %d: must be at least 1048576 (1 MiB)", cfg.Limits.ResponseBytes)
	}
	if cfg.Backup.AutoRestore && (!f.set.Changed("cluster") || f.EtcdFlags && n.Cluster == "etcd-cluster") { // a default
		n.Cluster = "" // the server then says that it needs a name
	}
	if !cfg.Backup.AutoRestore && config.FromEnvironment(f.set, "backup-identity") {
		cfg.Backup.Identities = nil // the variable is meant for the commands that read backups
	}
	err := f.checkBackup()
	if err != nil {
		return cfg, err
	}
	if n.Role, err = f.nodeRole(); err != nil {
		return cfg, err
	}
	if err := f.applyToken(&cfg); err != nil {
		return cfg, err
	}
	if f.EtcdFlags && n.Token == "" { // etcd's defaults allow requests from any web page
		for name, list := range map[string]*[]string{"cors": &cfg.HTTP.CORS, "host-whitelist": &cfg.HTTP.HostWhitelist} {
			if !f.set.Changed(name) {
				*list = []string{"*"}
			}
		}
	}
	if n.Name, n.DataDir, err = Defaults(n.Name, n.DataDir); err != nil {
		return cfg, err
	}
	if err := f.checkNullDataDir(n.DataDir); err != nil {
		return cfg, err
	}
	for _, s := range f.discover {
		p, err := spec.Parse(s, n.Cluster)
		if err != nil {
			return cfg, wording.Errorf("{--discover}: %w", err)
		}
		n.Discovery = append(n.Discovery, p)
	}
	if n.JoinToken, err = f.joinToken(); err != nil {
		return cfg, err
	}
	if f.set.Changed("root-password-file") { // an empty name must not turn authentication off
		if cfg.Auth.RootPassword, err = readPassword(f.rootPasswordFile); err != nil {
			return cfg, wording.Errorf("{--root-password-file}: %w", err)
		}
	}
	compaction := &cfg.AutoCompaction
	compaction.Period, compaction.Revisions, err = etcdflags.ParseAutoCompaction(f.compaction.mode, f.compaction.retention)
	if f.initialRetention != 0 && !f.set.Changed("auto-compaction-retention") {
		cfg.AutoCompaction = server.AutoCompaction{Period: f.initialRetention, Initial: true}
	}
	return cfg, err
}

// describeRoles returns what each role can do, for the help of --role.
func describeRoles() string {
	stores := map[bool]string{true: "store the data", false: "store no data"}
	votes := map[bool]string{true: "vote", false: "never vote"}
	var all []string
	for _, r := range cluster.NodeRoles() {
		all = append(all, r.String()+" to "+stores[r.StoresData()]+" and "+votes[r.MayVote()])
	}
	return strings.Join(all, "; ")
}

// nodeRole returns the role that --role or --witness sets.
func (f *Flags) nodeRole() (cluster.NodeRole, error) {
	role, err := cluster.ParseNodeRole(f.role)
	switch {
	case err != nil:
		return role, wording.Errorf("{--role} %w", err)
	case f.witness && role != cluster.Witness && f.set.Changed("role"):
		return role, wording.Errorf("both {--witness} and {--role} %s: choose one", role)
	case f.witness:
		role = cluster.Witness
	}
	if f.StatefulSet && !role.MayLead() {
		return role, wording.Errorf("{--statefulset} can't run a %s: all pods have the same flags, so none would vote with the data", role)
	}
	return role, nil
}

// ConfigFile returns the value of --config.
func (f *Flags) ConfigFile() string { return f.set.Lookup("config").Value.String() }

// HasName reports whether the node's name was set.
func (f *Flags) HasName() bool { return f.Server.Node.Name != "" }

// Defaults replaces an empty name by the host name, and an empty dataDir by NAME.muster.
func Defaults(name, dataDir string) (string, string, error) {
	if name == "" {
		host, err := os.Hostname()
		if err != nil || host == "" {
			return "", "", wording.Errorf("this machine has no host name; set {--name}")
		}
		name = host
	}
	if dataDir == "" {
		dataDir = name + dataDirSuffix
	}
	return name, dataDir, nil
}

// checkNullDataDir returns an error if the member may have its data in a directory other than dataDir, because the
// configuration file has a null for name or data-dir. Releases up to 0.6.0 took the text of a null as the value, so
// "data-dir: ~" meant the directory "~".
func (f *Flags) checkNullDataDir(dataDir string) error {
	name, dir := f.Server.Node.Name, f.Server.Node.DataDir
	var lines []string
	if text, ok := config.NullText(f.set, "name"); ok && text != "" {
		name, lines = text, append(lines, fmt.Sprintf("`name: %q`", text))
	}
	if text, ok := config.NullText(f.set, "data-dir"); ok {
		dir, lines = text, append(lines, fmt.Sprintf("`data-dir: %q`", text))
	}
	_, earlier, err := Defaults(name, dir)
	if err != nil || earlier == dataDir {
		return err
	}
	if files, err := os.ReadDir(earlier); len(files) == 0 && (err == nil || errors.Is(err, os.ErrNotExist)) {
		return nil
	}
	path, _ := filepath.Abs(earlier)
	return fmt.Errorf("configuration file %s: a null now means that the key is unset, so this member would use the data directory %s, "+
		"but releases up to 0.6.0 kept its data in %s; to keep that data, write %s, with the quotes; otherwise move that directory away",
		f.ConfigFile(), dataDir, cmp.Or(path, earlier), strings.Join(lines, " and "))
}

// joinToken returns the contents of the token file, which may be any bytes.
func (f *Flags) joinToken() (string, error) {
	if f.joinTokenFile == "" {
		return "", nil
	}
	b, err := textfile.Read(f.joinTokenFile, textfile.MaxSettings)
	if err != nil {
		return "", wording.Errorf("{--join-token-file}: %w", err)
	}
	if len(b) == 0 {
		return "", wording.Errorf("{--join-token-file}: %s is empty", f.joinTokenFile)
	}
	return string(b), nil
}

// readPassword reads a password from a file, which must contain a single line.
func readPassword(path string) (string, error) {
	b, err := textfile.Read(path, textfile.MaxSettings)
	password := strings.Trim(string(b), "\r\n")
	switch err = cmp.Or(err, textfile.CheckUTF8(password)); {
	case err != nil:
		return "", err
	case password == "":
		return "", errors.New("the file is empty")
	case strings.ContainsAny(password, "\r\n"):
		return "", errors.New("the file has several lines")
	}
	return password, nil
}
