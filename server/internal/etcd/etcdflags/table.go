package etcdflags

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
)

// sameFlags are the flags of etcd that have the same name and meaning in `muster serve`.
var sameFlags = strings.Fields(`
	heartbeat-interval election-timeout quota-backend-bytes max-txn-ops max-request-bytes max-concurrent-streams
	grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout enable-grpc-gateway
	auto-compaction-retention auto-compaction-mode
	cipher-suites cors host-whitelist tls-min-version tls-max-version auth-token bcrypt-cost auth-token-ttl
	enable-pprof metrics warning-unary-request-duration watch-progress-notify-interval
	enable-distributed-tracing distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate
	corrupt-check-time initial-corrupt-check`)

// mappedFlags are the flags of etcd whose name or values differ in `muster serve`. The
// notes appear in the help and the documentation.
var mappedFlags = []struct{ etcd, muster, note string }{
	{"name", "name", "default: `default`; may change"},
	{"data-dir", "data-dir", "default: `NAME.etcd`; etcd's data is imported"},
	{"listen-peer-urls", "peer-listen", ""},
	{"listen-client-urls", "listen", ""},
	{"listen-client-http-urls", "listen", "more addresses; each one serves gRPC and HTTP"},
	{"feature-gates", "initial-corrupt-check", "from the gate `InitialCorruptCheck`; `CompactHashCheck` and the gates for lease checkpoints are always on, and others have no effect"},
	{"initial-advertise-peer-urls", "peer-advertise", "only one address is used: the first that `--initial-cluster` has, too"},
	{"initial-cluster", "seeds", "sets `--single` if it lists only this member"},
	{"initial-cluster-token", "cluster", "default: `etcd-cluster`"},
	{"client-crl-file", "client-crl-file", ""},
	{"client-cert-allowed-hostname", "client-cert-allowed-hostname", ""},
	{"client-cert-allowed-cn", "client-cert-allowed-cn", "`allowed-cn` under `client-transport-security` in etcd's configuration file"},
	{"advertise-client-urls", "advertise", ""},
	{"cert-file", "tls-cert", ""},
	{"key-file", "tls-key", ""},
	{"client-cert-auth", "tls-client-auth", ""},
	{"client-cert-file", "tls-client-cert", "for `muster healthcheck`"},
	{"client-key-file", "tls-client-key", ""},
	{"trusted-ca-file", "tls-ca", "implies `--tls-client-auth`, as in etcd"},
	{"auto-tls", "auto-tls", "ignored if there is a `--cert-file`, as in etcd"},
	{"peer-cert-file", "peer-tls-cert", "if `--listen-peer-urls` has https"},
	{"peer-key-file", "peer-tls-key", ""},
	{"peer-client-cert-file", "peer-tls-client-cert", "for connections to other members"},
	{"peer-client-key-file", "peer-tls-client-key", ""},
	{"peer-trusted-ca-file", "peer-tls-ca", "must be an authority for this cluster only; without it, `--peer-tls-system-roots` is set"},
	{"peer-cert-allowed-cn", "peer-cert-allowed-cn", ""},
	{"peer-cert-allowed-hostname", "peer-cert-allowed-hostname", ""},
	{"peer-auto-tls", "peer-auto-tls", "if `--listen-peer-urls` has https and there is no `--peer-cert-file`, as in etcd"},
	{"peer-crl-file", "peer-crl-file", ""},
	{"listen-metrics-urls", "listen-metrics", ""},
	{"distributed-tracing-service-name", "distributed-tracing-service-name", "default: `etcd`"},
	{"log-outputs", "log-outputs", "`default` and `systemd/journal` mean `stderr`"},
	{"log-level", "log-level", "has etcd's levels"},
	{"log-format", "log-format", "`json`, the default, and `console` are etcd's formats; `text` is muster's"},
}

// ownFlags describes the etcd flags that muster honors even though `muster serve` has no equivalent.
var ownFlags = map[string]string{
	"wal-dir":                            "is read when etcd's data is imported; muster keeps its own log in the data directory",
	"initial-cluster-state":              "with `existing`, an empty node founds a cluster only with a majority of `new` nodes, and joins without --initial-cluster-token",
	"force-new-cluster":                  "runs `muster recover force-new` before the start, once",
	"peer-client-cert-auth":              "always on with `--peer-cert-file`; needs `--peer-trusted-ca-file`",
	"enable-log-rotation":                "rotates the files of `--log-outputs`",
	"log-rotation-config-json":           "says when to rotate, as in etcd",
	"discovery":                          "refused until the node is a member; etcd 3.7 has no v2 discovery either",
	"discovery-srv":                      "takes `--initial-cluster` from the SRV records of a domain",
	"discovery-srv-name":                 "suffix of the service in these records",
	"discovery-endpoints":                "takes `--initial-cluster` from a discovery service: a cluster of etcd or muster",
	"discovery-token":                    forService,
	"discovery-cacert":                   forService,
	"discovery-cert":                     forService,
	"discovery-key":                      forService,
	"discovery-user":                     forService,
	"discovery-password":                 forService,
	"discovery-insecure-transport":       forService,
	"discovery-insecure-skip-tls-verify": forService,
}

const forService = "for `--discovery-endpoints`, as in etcd"

// alwaysOn lists the boolean flags of etcd whose features are always on in muster. Only the value false is reported as ignored.
var alwaysOn = strings.Fields(`
	strict-reconfig-check pre-vote socket-reuse-address peer-skip-client-san-verification
	compact-hash-check-enabled enable-lease-checkpoint enable-lease-checkpoint-persist`)

// alwaysOnGates lists the feature gates that have replaced flags in [alwaysOn].
var alwaysOnGates = strings.Fields("CompactHashCheck LeaseCheckpoint LeaseCheckpointPersist")

// ignored lists the etcd flags that muster accepts but ignores, because it lacks the feature.
// Boolean flags are in [ignoredBools].
var ignored = strings.Fields(`
	snapshot-count max-snapshots max-wals snapshot-catchup-entries
	backend-bbolt-freelist-type backend-batch-interval backend-batch-limit
	raft-read-timeout raft-write-timeout v2-deprecation enable-v2v3
	discovery-dial-timeout discovery-request-timeout discovery-keepalive-time discovery-keepalive-timeout
	discovery-fallback discovery-proxy
	self-signed-cert-validity logger log-package-levels
	compact-hash-check-time compaction-batch-limit compaction-sleep-interval warning-apply-duration
	bootstrap-defrag-threshold-megabytes max-learners downgrade-check-time wait-cluster-ready-timeout
	proxy proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout proxy-read-timeout`)

// ignoredBools are the boolean flags of etcd whose features muster lacks. Only the value true is reported as ignored.
var ignoredBools = strings.Fields(`
	initial-election-tick-advance memory-mlock socket-reuse-port unsafe-no-fsync enable-v2 debug
	stop-grpc-service-on-defrag txn-mode-write-with-shared-buffer set-member-localaddr`)

// obsolete are flags of etcd 0.4, which etcd still accepts on the command line and ignores.
var obsolete = strings.Fields(`
	cluster-active-size cluster-remove-delay cluster-sync-interval config force max-result-buffer max-retry-attempts
	peer-heartbeat-interval peer-election-timeout retry-interval snapshot v vv test.coverprofile test.outputdir`)

// Names returns the names of all flags of etcd that are known, without dashes.
func Names() []string {
	names := slices.Concat(sameFlags, ignored, ignoredBools, alwaysOn, slices.Collect(maps.Keys(ownFlags)))
	for _, f := range mappedFlags {
		names = append(names, f.etcd)
	}
	slices.Sort(names)
	return names
}

// equivalent returns the `muster serve` flag that corresponds to the named etcd flag, or
// "", and a note on any difference for the help text.
func equivalent(name string) (flag, note string) {
	for _, f := range mappedFlags {
		if f.etcd == name {
			return f.muster, f.note
		}
	}
	if slices.Contains(sameFlags, name) {
		return name, ""
	}
	return "", ""
}

// effect describes in Markdown what a flag of etcd does.
func effect(name string) string {
	flag, note := equivalent(name)
	switch {
	case ownFlags[name] != "":
		return ownFlags[name]
	case slices.Contains(alwaysOn, name):
		return "always on"
	case flag == "":
		return "no effect"
	case note == "":
		return "`--" + flag + "`"
	}
	return "`--" + flag + "`; " + note
}

// PrintHelp lists etcd's flags and their effects.
func PrintHelp(w io.Writer) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, `muster serve --etcd-flags accepts etcd's flags, ETCD_... environment variables and --config-file.
Flags of muster that etcd doesn't have are set by environment variables, such as MUSTER_ZONE for --zone.

ETCD	MUSTER
`)
	for _, name := range Names() {
		fmt.Fprintf(table, "--%s\t%s\n", name, strings.ReplaceAll(effect(name), "`", ""))
	}
	return table.Flush()
}
