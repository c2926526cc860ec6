package server

import (
	"cmp"
	"fmt"
	"math/bits"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/warnings"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

// Config configures a server. A field with the zero value has the default that its
// comment states.
type Config struct {
	// Node configures the member. The server sets ClientAdvertise itself. The Answer callback gets only peer requests
	// whose first byte is 0x80 or more; lower values are reserved for the server. MaxPendingBytes limits the memory of
	// in-flight requests above 32 KiB; further ones wait. Its default is an eighth of GOMEMLIMIT, from 8 to 160 MiB.
	Node muster.Config

	// Listen is the address for clients, host:port. Several addresses are separated by
	// commas. An address that begins with http:// speaks plain text even with TLS or
	// Node.Token; if it is listed with https:// too, the port speaks both.
	// An address that begins with unix:// or unixs:// is the file name of a
	// Unix socket, without or with TLS. Default: 127.0.0.1:2379.
	//
	// Outside loopback, an address without http:// needs Node.Token, client certificates or a login; see
	// [muster.Config.AllowUnauthenticated].
	Listen string
	// NoClientPort runs the server without Listen and Advertise. Only clients in this process
	// reach it; see [Server.DialOptions].
	NoClientPort bool
	// Advertise is the address that clients use to reach this server. Several addresses are
	// separated by commas. If the port speaks TLS, https:// is put before the address.
	// Default: the first address of Listen, with the actual port if Listen has port 0.
	Advertise string
	// TLS configures TLS for clients. Default: plain text.
	//
	// With Node.Token and no certificate in TLS, the port gets its certificate from the cluster. A client
	// then needs a certificate of the cluster or, while authentication is enabled, a user's password. That
	// also applies to GRPCServices and HTTPHandlers, but not to the health checks and ListenMetrics.
	TLS TLS
	// GRPC configures the gRPC server.
	GRPC GRPC
	// HTTP configures what is served over HTTP besides gRPC, and to whom.
	HTTP HTTP
	// ListenMetrics are additional addresses, written as in Listen, that serve only
	// /metrics, /health, /livez and /readyz. Default: none.
	ListenMetrics string

	// GRPCServices registers the program's own gRPC services, which are served beside etcd's.
	// Start calls it once, and returns [muster.ErrConfig] if a name is taken.
	//
	// TLS, the settings in GRPC, and the size limit of messages (Limits.RequestBytes plus 512 KiB)
	// apply to these services. Users and roles do not: a service must check its callers itself.
	// Calls may arrive before Start returns, and without a leader. A handler must return when its
	// context ends, because Stop and Close wait for it.
	GRPCServices func(grpc.ServiceRegistrar)
	// HTTPHandlers adds the program's own handlers to the client port, keyed by [http.ServeMux] pattern. Start returns
	// [muster.ErrConfig] if a pattern is invalid or names a built-in path. A catch-all pattern such as "/" is allowed,
	// but doesn't match built-in paths.
	//
	// TLS and HTTP.HostWhitelist apply to these handlers, and requests from web sites that HTTP.CORS doesn't list are
	// refused. Users and roles don't apply, so each handler must do its own access control, and set its own CORS
	// headers. Requests may arrive before Start returns.
	HTTPHandlers map[string]http.Handler

	// Registerer is an additional registry for the metrics served at /metrics, excluding Go runtime and process
	// metrics. They stay registered while the server runs. Start returns [muster.ErrConfig] if they are already
	// registered. To share a registry among servers, give each a distinct label value with
	// [prometheus.WrapRegistererWith]. Optional.
	Registerer prometheus.Registerer
	// Metrics is "basic" or "extensive". Extensive metrics include histograms of the
	// duration of gRPC calls. Default: basic.
	Metrics string
	// Tracing configures OpenTelemetry traces. Default: no traces.
	Tracing Tracing
	// Audit configures the audit log. Default: none.
	Audit Audit
	// Backup configures the cluster's backups. Default: keep the settings made with `muster backup set`.
	Backup Backup
	// Etcd configures how the server takes over the data directory of an etcd member that it replaces.
	Etcd Etcd

	// RequestTimeout bounds how long a request waits for a leader and a quorum.
	// Default: 5 s plus two election timeouts, as in etcd.
	RequestTimeout time.Duration

	// SlowRequest is the duration above which a unary gRPC call is logged. If it is
	// negative, no call is logged. Default: 300 ms, as in etcd.
	SlowRequest time.Duration

	// WatchProgressInterval is the time between progress notifications of a watch
	// without events, for clients that ask for them. Default: 10 min. The minimum is
	// 100 ms.
	WatchProgressInterval time.Duration

	// Auth configures login tokens and passwords.
	Auth Auth
	// Limits bounds the size of requests, of responses in memory, and of the store.
	Limits Limits
	// AutoCompaction deletes old revisions. Default: all revisions are kept.
	AutoCompaction AutoCompaction

	// CacheBytes is the size up to which the store's cache in memory grows. Default: that of package kv.
	CacheBytes int64
	// StoreFormat is how this member stores values of 1 KiB or more. Format 2 keeps them in blob files, which needs fewer
	// disk writes. Format 1 avoids that experimental feature of Pebble. Each member has its own setting.
	// Default: 2, or 1 if the data directory has a file named keeps-format-1.
	StoreFormat int
	// SnapshotTempDir is the directory in which snapshots for clients are prepared.
	// Default: inside the data directory.
	SnapshotTempDir string
	// CorruptCheck stops the writes of the cluster if the data of its members differs.
	CorruptCheck CorruptCheck
	// NoDataComparison keeps this member from starting the background comparisons that report
	// members whose data differs. It still takes part in those that other members start.
	NoDataComparison bool
	// Fatal is called when the store has failed. It must end the process and not
	// return. Default: panic.
	Fatal func(error)
}

// HTTP configures what is served over HTTP besides gRPC, and to whom.
type HTTP struct {
	// NoGateway disables the JSON API under /v3/.
	NoGateway bool
	// Profiles serves Go's runtime profiles of this process under /debug/pprof/.
	Profiles bool
	// CORS lists the origins whose web pages may read and change keys; "*" allows all origins. It never grants access
	// to /v1/ or /debug/. Default: none. Even reads from other origins are refused, and "*" doesn't cover requests that
	// use the browser's client certificate.
	CORS []string
	// HostWhitelist lists the host names allowed in plain-text HTTP requests; "*" allows all. By default, browsers may
	// use only IP addresses, TLS.Names, and the host names of the member's addresses and machine. Other clients may use
	// any name.
	HostWhitelist []string
}

// Auth configures login tokens and passwords.
type Auth struct {
	// Token is the kind of login tokens, as in etcd: simple, or jwt with the options sign-method, pub-key, priv-key and
	// ttl. Default: simple.
	Token string
	// TokenTTL is the time after which an unused simple login token expires. Default: 5 minutes.
	TokenTTL time.Duration
	// BcryptCost is the cost of hashing a password, from 4 to 31. Default: 10.
	BcryptCost int
	// RootPassword, if not empty, makes the member enable authentication when it starts,
	// with this password for the user root. The etcd API serves no request before that.
	// If authentication is enabled already, the password of root is not changed.
	RootPassword string
}

// options returns the configuration for the etcd API. If certNames is set, the
// common name of a client's certificate is a user name.
func (a Auth) options(certNames bool) (etcdapi.Authentication, error) {
	jwt, err := etcdapi.ParseTokenSpec(cmp.Or(a.Token, "simple"))
	if err != nil {
		return etcdapi.Authentication{}, invalid("{--auth-token}: %w", err)
	}
	if a.BcryptCost != 0 && (a.BcryptCost < bcrypt.MinCost || a.BcryptCost > bcrypt.MaxCost) {
		return etcdapi.Authentication{}, invalid("{--bcrypt-cost} %d: want %d to %d", a.BcryptCost, bcrypt.MinCost, bcrypt.MaxCost)
	}
	if a.TokenTTL < 0 {
		return etcdapi.Authentication{}, invalid("{--auth-token-ttl} %v: want a positive time", a.TokenTTL)
	}
	if len(a.RootPassword) > 72 { // the limit of bcrypt
		return etcdapi.Authentication{}, invalid("the password of root is longer than 72 bytes")
	}
	return etcdapi.Authentication{
		Tokens: etcdapi.NewTokens(a.TokenTTL), JWT: jwt, BcryptCost: a.BcryptCost, ClientCertAuth: certNames, RootPassword: a.RootPassword,
	}, nil
}

// Limits bounds the size of requests, of responses in memory, and of the store.
type Limits struct {
	// TxnOps is the maximum number of operations in a transaction. Default: 128, as in
	// etcd. The value -1 permits no operations.
	TxnOps int
	// RequestBytes is the maximum size of a write. Default: 1.5 MiB, as in etcd. The
	// maximum is 32 MiB.
	RequestBytes int
	// ResponseBytes is the memory that responses above 32 KiB may use together until they are
	// sent. Further requests for such responses wait. A response that is larger by itself is
	// sent alone. Default: a quarter of GOMEMLIMIT, or 256 MiB if that is not set.
	ResponseBytes int64
	// MaxResponseBytes is the maximum memory for a single response. A request that needs more is refused. With 0 or
	// less there is no maximum.
	MaxResponseBytes int64
	// Watches is the maximum number of watches on this member. Allow 4 KiB of memory for each. Default: 4,194,304.
	Watches int
	// Streams is the maximum number of open streams on this member, including the calls that wait for a lock or an
	// election. Allow 128 KiB of memory for each. Default: 131,072.
	Streams int
	// QuotaBytes is the maximum size of this member's store; 0 or less means no quota. Reaching it raises the NOSPACE
	// alarm, and all members refuse puts until the alarm is cleared. The alarm is also raised when a quorum of the
	// members is about to run out of disk space.
	QuotaBytes int64
}

// AutoCompaction configures the deletion of old revisions. Set at most one of Period and Revisions. The zero value
// keeps all revisions.
type AutoCompaction struct {
	// Period is the time for which revisions are kept. As in etcd, compaction runs once
	// in each period, or once an hour if the period is longer.
	Period time.Duration
	// Revisions is the number of revisions that are kept. As in etcd, compaction runs
	// every five minutes.
	Revisions int64
	// Initial limits auto-compaction to clusters that were created with this setting already in place, whether they
	// were founded empty, restored or imported. Older clusters keep their history. Use it to ship a default without
	// affecting existing installations.
	Initial bool
}

// CorruptCheck configures when the members compare hashes of their data. A member whose data differs gets a CORRUPT
// alarm. Each comparison reads every member's entire store.
type CorruptCheck struct {
	Every   time.Duration // the leader compares this often; default: never
	AtStart bool          // this member compares once when it has started
}

// withDefaults returns a copy of c with the defaults of this package.
func (c Config) withDefaults() Config {
	if !c.NoClientPort {
		c.Listen = cmp.Or(c.Listen, "127.0.0.1:2379")
	}
	c.SlowRequest = cmp.Or(c.SlowRequest, 300*time.Millisecond)
	c.RequestTimeout = cmp.Or(c.RequestTimeout, 5*time.Second+2*c.electionTimeout())
	c.GRPC = c.GRPC.withDefaults()
	c.Node.Logger = cmp.Or(c.Node.Logger, warnings.Logger)
	if token, _ := muster.ParseToken(c.Node.Token); token.Witness.Addr != "" { // the node reports an invalid token
		c.Node.Role, c.Node.Name, c.Node.PeerAdvertise = cluster.Witness, token.Witness.Name, token.Witness.Addr
	}
	return c
}

func (c Config) electionTimeout() time.Duration {
	return cmp.Or(c.Node.ElectionTimeout, 10*max(c.Node.HeartbeatInterval, 0), time.Second)
}

// minLeaseTTL returns one and a half election timeouts in seconds, rounded up, as in
// etcd: a lease should outlive an election.
func (c Config) minLeaseTTL() int64 {
	return int64((c.electionTimeout()*3/2 + time.Second - 1) / time.Second)
}

// commandBytes returns the maximum size of a command in the log, or 0 for the node's
// default.
func (c Config) commandBytes() int {
	if c.Node.MaxCommandBytes != 0 || c.Limits.RequestBytes <= etcdapi.DefaultMaxRequestBytes {
		return c.Node.MaxCommandBytes
	}
	return max(4<<20, c.Limits.RequestBytes+64<<10)
}

// monitoredCertificates returns the certificate files that the metrics report on, keyed by flag name.
func (c Config) monitoredCertificates() map[string]string {
	return map[string]string{
		"tls-cert": c.TLS.CertFile, "tls-client-cert": c.TLS.ClientCertFile,
		"peer-tls-cert": c.Node.PeerTLS.CertFile, "peer-tls-client-cert": c.Node.PeerTLS.ClientCertFile,
	}
}

// validate checks the server's own settings. Package muster checks the node's.
func (c Config) validate() error {
	if bits.UintSize == 32 && c.storesData() { // the store is not tested with 32 bits
		return invalid("a 32-bit build of muster runs only a witness: a member with data needs a 64-bit system")
	}
	clients, _, err := c.endpoints()
	if err := cmp.Or(c.TLS.validate(), c.Tracing.validate(), c.Backup.validate(), c.checkAutoRestore(), err); err != nil {
		return err
	}
	if len(c.TLS.Names) > 0 && c.Node.Token == "" && !c.TLS.Auto {
		return invalid("{--tls-names} is for a certificate that muster creates: give {--token-file} or {--auto-tls}")
	}
	if c.NoClientPort {
		if c.Listen != "" || c.Advertise != "" || len(c.HTTPHandlers) > 0 {
			return invalid("Config.NoClientPort excludes Config.Listen, Config.Advertise and Config.HTTPHandlers")
		}
	} else if host, _, _ := net.SplitHostPort(clients[0].addr); c.Advertise == "" && !clients[0].unix && address.Unspecified(host) {
		return invalid("{--listen} %q is every address of this machine, and none that could be told to others: "+
			"say with {--advertise} where clients reach it", c.Listen)
	}
	if err := access.CheckOrigins(c.HTTP.CORS); err != nil {
		return invalid("{--cors} %w", err)
	}
	switch limits, keep := c.Limits, c.AutoCompaction; {
	case c.Metrics != "" && c.Metrics != "basic" && c.Metrics != "extensive":
		return invalid("metrics %q ({--metrics}): want basic or extensive", c.Metrics)
	case c.StoreFormat < 0 || c.StoreFormat > 2:
		return invalid("{--store-format} %d: want 1 or 2", c.StoreFormat)
	case c.RequestTimeout < 0:
		return invalid("request timeout %v: want a positive time", c.RequestTimeout)
	case c.WatchProgressInterval < 0:
		return invalid("interval of watch progress ({--watch-progress-notify-interval}) %v: want a positive time", c.WatchProgressInterval)
	case limits.TxnOps < -1:
		return invalid("{--max-txn-ops} %d: want a positive number", limits.TxnOps)
	case limits.RequestBytes < 0 || limits.RequestBytes > etcdflags.MaxRequestBytes:
		return invalid("{--max-request-bytes} %d: want 1 byte to 32 MiB (%d)", limits.RequestBytes, etcdflags.MaxRequestBytes)
	case limits.ResponseBytes < 0:
		return invalid("{--response-memory-bytes} %d: want a positive number", limits.ResponseBytes)
	case keep.Period < 0 || keep.Revisions < 0 || keep.Period > 0 && keep.Revisions > 0:
		return invalid("automatic compaction ({--auto-compaction-mode}, {--auto-compaction-retention}): " +
			"want a period or a number of revisions, and one of them")
	}
	return nil
}

// invalid returns an error about the configuration.
func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %w", muster.ErrConfig, wording.Errorf(format, args...))
}
