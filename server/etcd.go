package server

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// ErrEtcdCluster is returned by [Start] if the data directory belongs to an etcd cluster with several members. Only
// [Restore] can import such a directory. The error matches [muster.ErrData].
var ErrEtcdCluster = takeover.ErrCluster

// Etcd configures a server that replaces an etcd server. The zero value is valid.
//
// [Start] imports an etcd data directory if it comes from a stopped single-member cluster or from `etcdutl snapshot
// restore`. It then moves etcd's files to a subdirectory, so that etcd can no longer serve them.
type Etcd struct {
	// MemberDir makes the server keep a subdirectory "member" in its data directory, for programs and scripts that
	// manage etcd's directory. They can test for member/snap/db or member/wal to see whether the member exists, remove
	// the subdirectory to wipe the member, and replace it to restore a snapshot.
	MemberDir bool
	// WALDir is the directory in which etcd has left its log. Default: member/wal in the data directory.
	WALDir string
	// Warnings lists the settings that [ConfigFromEtcdFile] has ignored or replaced. Start logs them.
	Warnings []string
}

// ConfigFromEtcdFile reads etcd's configuration file, and returns the configuration with which
// `muster serve --etcd-flags --config-file` would start a member. It ignores etcd's environment variables. It also
// ignores the keys about logging: set Node.Logger instead. If the file has keys for discovery, ConfigFromEtcdFile
// waits until the members are found or ctx ends.
//
// Call it before each start, because the result depends on whether the data directory is new. An invalid file, and
// one with force-new-cluster, give [muster.ErrConfig].
func ConfigFromEtcdFile(ctx context.Context, path string) (Config, error) {
	if path == "" {
		return Config{}, invalid("the name of etcd's configuration file is empty")
	}
	c := Config{HTTP: HTTP{CORS: []string{"*"}, HostWhitelist: []string{"*"}}}
	flags := c.etcdFlags()
	gateway := flags.Bool("enable-grpc-gateway", true, "")
	mode, retention := flags.String("auto-compaction-mode", "periodic", ""), flags.String("auto-compaction-retention", "0", "")
	r, err := etcdflags.Parse([]string{"--config-file=" + path}, nil, flags, func(map[string]string) {})
	if err == nil && r.Discover != nil {
		if err := r.Discover(ctx, func(string) {}); err != nil {
			return Config{}, err
		}
	}
	if err == nil {
		c.AutoCompaction.Period, c.AutoCompaction.Revisions, err = etcdflags.ParseAutoCompaction(*mode, *retention)
	}
	switch {
	case err != nil:
		return Config{}, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	case r.ForceNew:
		return Config{}, invalid("%s has force-new-cluster: remove that key, and call muster.ForceNew before Start", path)
	case r.NoCluster != nil && !r.Started:
		return Config{}, fmt.Errorf("%w: %w", muster.ErrConfig, r.NoCluster)
	}
	r.Configure(&c.Node)
	c.HTTP.NoGateway = !*gateway
	c.Etcd = Etcd{MemberDir: true, WALDir: r.WALDir, Warnings: r.Notes}
	if len(r.Ignored) > 0 {
		c.Etcd.Warnings = append(c.Etcd.Warnings, "these settings of etcd have no effect: "+strings.Join(r.Ignored, " "))
	}
	return c, nil
}

// etcdFlags returns the `muster serve` flags that etcd's settings translate to, bound to the fields of c. They
// duplicate the command's own flag definitions; a test checks that both give the same configuration.
func (c *Config) etcdFlags() *pflag.FlagSet {
	n, peer, tls, trace := &c.Node, &c.Node.PeerTLS, &c.TLS, &c.Tracing
	// Set the defaults, because package etcdflags falls back to a flag's default if its value is invalid.
	c.Limits.TxnOps, c.Limits.RequestBytes = kv.MaxTxnOps, etcdapi.DefaultMaxRequestBytes
	n.HeartbeatInterval, n.ElectionTimeout = 100*time.Millisecond, time.Second
	set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	config.SizeVar(set, &c.Limits.RequestBytes, "max-request-bytes", c.Limits.RequestBytes, "")
	for name, field := range map[string]any{
		"name": &n.Name, "data-dir": &n.DataDir, "cluster": &n.Cluster, "single": &n.Single, "seeds": &n.Seeds,
		"heartbeat-interval": &n.HeartbeatInterval, "election-timeout": &n.ElectionTimeout,

		"peer-listen": &n.PeerListen, "peer-advertise": &n.PeerAdvertise,
		"peer-tls-cert": &peer.CertFile, "peer-tls-key": &peer.KeyFile, "peer-tls-ca": &peer.CAFile,
		"peer-tls-client-cert": &peer.ClientCertFile, "peer-tls-client-key": &peer.ClientKeyFile,
		"peer-tls-system-roots": &peer.SystemRoots, "peer-auto-tls": &peer.Auto, "peer-crl-file": &peer.CRLFile,
		"peer-cert-allowed-cn": &peer.AllowedCNs, "peer-cert-allowed-hostname": &peer.AllowedHostnames,

		"listen": &c.Listen, "advertise": &c.Advertise, "listen-metrics": &c.ListenMetrics, "metrics": &c.Metrics,
		"enable-pprof": &c.HTTP.Profiles, "cors": &c.HTTP.CORS, "host-whitelist": &c.HTTP.HostWhitelist,
		"grpc-keepalive-min-time": &c.GRPC.KeepaliveMinTime, "grpc-keepalive-interval": &c.GRPC.KeepaliveInterval,
		"grpc-keepalive-timeout": &c.GRPC.KeepaliveTimeout, "max-concurrent-streams": &c.GRPC.MaxConcurrentStreams,

		"tls-cert": &tls.CertFile, "tls-key": &tls.KeyFile, "tls-ca": &tls.CAFile, "tls-client-auth": &tls.ClientAuth,
		"tls-client-cert": &tls.ClientCertFile, "tls-client-key": &tls.ClientKeyFile,
		"auto-tls": &tls.Auto, "client-crl-file": &tls.CRLFile, "cipher-suites": &tls.CipherSuites,
		"client-cert-allowed-hostname": &tls.AllowedHostnames, "client-cert-allowed-cn": &tls.AllowedCNs,
		"tls-min-version": &tls.MinVersion, "tls-max-version": &tls.MaxVersion,

		"auth-token": &c.Auth.Token, "auth-token-ttl": &c.Auth.TokenTTL, "bcrypt-cost": &c.Auth.BcryptCost,
		"quota-backend-bytes": &c.Limits.QuotaBytes, "max-txn-ops": &c.Limits.TxnOps,
		"warning-unary-request-duration": &c.SlowRequest, "watch-progress-notify-interval": &c.WatchProgressInterval,
		"corrupt-check-time": &c.CorruptCheck.Every, "initial-corrupt-check": &c.CorruptCheck.AtStart,

		"enable-distributed-tracing": &trace.Enabled, "distributed-tracing-address": &trace.Address,
		"distributed-tracing-service-name": &trace.ServiceName, "distributed-tracing-instance-id": &trace.InstanceID,
		"distributed-tracing-sampling-rate": &trace.SamplingRate,

		"log-level": new(string), "log-format": new(string), "log-outputs": new([]string),
	} {
		switch p := field.(type) {
		case *string:
			set.StringVar(p, name, *p, "")
		case *[]string:
			set.StringSliceVar(p, name, *p, "")
		case *bool:
			set.BoolVar(p, name, *p, "")
		case *int:
			set.IntVar(p, name, *p, "")
		case *uint32:
			set.Uint32Var(p, name, *p, "")
		case *int64:
			config.SizeVar(set, p, name, *p, "")
		case *time.Duration:
			config.DurationVar(set, p, name, *p, "")
		}
	}
	return set
}

// prepareEtcdData imports any etcd files in the data directory, and moves them so that etcd can't serve them again. It
// may change how c.Node finds its cluster.
func (c *Config) prepareEtcdData(ctx context.Context) error {
	log := c.Node.Logger
	for _, w := range c.Etcd.Warnings {
		log.Warn(w)
	}
	if c.Node.DataDir == "" || !c.Etcd.MemberDir && !takeover.IsPending(c.Node.DataDir) {
		return nil
	}
	ctx = fsys.NewContext(ctx, c.fs())
	return takeover.Prepare(ctx, takeover.Start{Node: &c.Node, EtcdFlags: c.Etcd.MemberDir, WALDir: c.Etcd.WALDir, Log: log})
}
