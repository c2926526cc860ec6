package wording

// names holds what one setting is called in each kind of program, such as a flag or a Config field.
type names struct {
	flag  string // for Serve, and in braces for templates; a word before the flag only distinguishes rows
	field string // for Embedder; Config is muster.Config
	etcd  string // for EtcdFlags
}

const (
	noField  = ""         // only the command has this setting
	same     = "same"     // --etcd-flags accepts muster's flag
	variable = "variable" // --etcd-flags accepts only muster's environment variable
)

// settings lists the settings that error messages and advice may refer to.
var settings = []names{
	{"--name", "Config.Name", same},
	{"--data-dir", "Config.DataDir", same},
	{"--cluster", "Config.Cluster", "--initial-cluster-token"},
	{"--zone", "Config.Zone", variable},
	{"--role", "Config.Role", variable},
	{"--witness", "Config.Role = cluster.Witness", same},
	{"--pin-file", "Config.PinFile", variable},
	{"--single", "Config.Single", "an --initial-cluster of one member (or MUSTER_SINGLE)"},
	{"--seeds", "Config.Seeds", "--initial-cluster"},
	{"--expect", "Config.Expect", variable},
	{"--discover", "Config.Discovery", variable},
	{"--join-only", "Config.JoinOnly", same},
	{"--join-token-file", "Config.JoinToken", variable},
	{"--token-file", "Config.Token", variable},
	{"--allow-unauthenticated", "Config.AllowUnauthenticated", variable},
	{"--cert-ttl", "Config.CertificateTTL", variable},
	{"--heartbeat-interval", "Config.HeartbeatInterval", same},
	{"--election-timeout", "Config.ElectionTimeout", same},
	{"--scrub-interval", "Config.ScrubInterval", variable},
	{"--snapshot-log-bytes", "Config.SnapshotLogBytes", variable},
	{"--snapshot-send-rate", "Config.SnapshotSendBytesPerSecond", variable},

	{"--peer-listen", "Config.PeerListen", "--listen-peer-urls"},
	{"--peer-advertise", "Config.PeerAdvertise", "--initial-advertise-peer-urls"},
	{"--peer-tls-cert or --peer-auto-tls", "Config.PeerTLS", "https in --listen-peer-urls"},
	{"--peer-tls-cert", "Config.PeerTLS.CertFile", "--peer-cert-file"},
	{"--peer-tls-key", "Config.PeerTLS.KeyFile", "--peer-key-file"},
	{"--peer-tls-ca", "Config.PeerTLS.CAFile", "--peer-trusted-ca-file"},
	{"--peer-tls-system-roots", "Config.PeerTLS.SystemRoots", variable},
	{"--peer-tls-client-cert", "Config.PeerTLS.ClientCertFile", "--peer-client-cert-file"},
	{"--peer-tls-client-key", "Config.PeerTLS.ClientKeyFile", "--peer-client-key-file"},
	{"--peer-auto-tls", "Config.PeerTLS.Auto", same},
	{"--peer-crl-file", "Config.PeerTLS.CRLFile", same},
	{"--peer-cert-allowed-cn", "Config.PeerTLS.AllowedCNs", same},
	{"--peer-cert-allowed-hostname", "Config.PeerTLS.AllowedHostnames", same},

	{"--listen", "server.Config.Listen", "--listen-client-urls"},
	{"--advertise", "server.Config.Advertise", "--advertise-client-urls"},
	{"--listen-metrics", "server.Config.ListenMetrics", "--listen-metrics-urls"},
	{"--store-format", "server.Config.StoreFormat", variable},
	{"--metrics", "server.Config.Metrics", same},
	{"--cors", "server.Config.HTTP.CORS", same},
	{"--host-whitelist", "server.Config.HTTP.HostWhitelist", same},
	{"--enable-grpc-gateway=false", "server.Config.HTTP.NoGateway", same},
	{"--tls-cert", "server.Config.TLS.CertFile", "--cert-file"},
	{"--tls-key", "server.Config.TLS.KeyFile", "--key-file"},
	{"--tls-ca", "server.Config.TLS.CAFile", "--trusted-ca-file"},
	{"--tls-client-auth", "server.Config.TLS.ClientAuth", "--client-cert-auth"},
	{"--tls-client-auth=false", "server.Config.TLS.NoClientAuth", "--client-cert-auth=false"},
	{"--tls-client-cert", "server.Config.TLS.ClientCertFile", "--client-cert-file"},
	{"--tls-client-key", "server.Config.TLS.ClientKeyFile", "--client-key-file"},
	{"--tls-names", "server.Config.TLS.Names", variable},
	{"--tls-min-version", "server.Config.TLS.MinVersion", same},
	{"--tls-max-version", "server.Config.TLS.MaxVersion", same},
	{"--auto-tls", "server.Config.TLS.Auto", same},
	{"--cipher-suites", "server.Config.TLS.CipherSuites", same},
	{"--client-crl-file", "server.Config.TLS.CRLFile", same},
	{"--client-cert-allowed-cn", "server.Config.TLS.AllowedCNs", same},
	{"--client-cert-allowed-hostname", "server.Config.TLS.AllowedHostnames", same},

	{"--auth-token", "server.Config.Auth.Token", same},
	{"--auth-token-ttl", "server.Config.Auth.TokenTTL", same},
	{"--bcrypt-cost", "server.Config.Auth.BcryptCost", same},
	{"--audit-log", "server.Config.Audit.File", variable},
	{"--audit-reads=false", "server.Config.Audit.NoReads", "MUSTER_AUDIT_READS=false"},
	{"--quota-backend-bytes", "server.Config.Limits.QuotaBytes", same},
	{"--max-txn-ops", "server.Config.Limits.TxnOps", same},
	{"--max-request-bytes", "server.Config.Limits.RequestBytes", same},
	{"--max-response-bytes", "server.Config.Limits.MaxResponseBytes", variable},
	{"--max-streams", "server.Config.Limits.Streams", variable},
	{"--max-watches", "server.Config.Limits.Watches", variable},
	{"--response-memory-bytes", "server.Config.Limits.ResponseBytes", variable},
	{"--cache-bytes", "server.Config.CacheBytes", variable},
	{"--snapshot-temp-dir", "server.Config.SnapshotTempDir", variable},
	{"--auto-compaction-mode", "the mode of server.Config.AutoCompaction", same},
	{"--auto-compaction-retention", "the retention of server.Config.AutoCompaction", same},
	{"--corrupt-check-time", "server.Config.CorruptCheck.Every", same},
	{"--no-data-comparison", "server.Config.NoDataComparison", variable},
	{"--watch-progress-notify-interval", "server.Config.WatchProgressInterval", same},
	{"--distributed-tracing-address", "server.Config.Tracing.Address", same},
	{"--distributed-tracing-sampling-rate", "server.Config.Tracing.SamplingRate", same},
	{"--backup-to", "server.Config.Backup.To", variable},
	{"--backup-allow", "server.Config.Backup.Allow", variable},
	{"--backup-auto-restore", "server.Config.Backup.AutoRestore", variable},
	{"--backup-separate-directories", "server.Config.Backup.SeparateDirectories", variable},
	{"--backup-identity", "server.Config.Backup.Identities", variable},
	{"--backup-encrypt-to", "server.Config.Backup.EncryptTo", variable},
	{"--backup-s3-region", "server.Config.Backup.S3Region", variable},
	{"--backup-s3-path-style", "server.Config.Backup.S3VirtualHosted", variable},
	{"--backup-s3-ca-file", "server.Config.Backup.S3CAFile", variable},
	{"--backup-s3-sse", "server.Config.Backup.S3SSE", variable},
	{"--statefulset", noField, variable},
	{"--statefulset-token", noField, variable},
	{"--root-password-file", "server.Config.Auth.RootPassword", variable},
	{"--zone-label", noField, variable},
	{"--token (MUSTER_TOKEN)", noField, "MUSTER_TOKEN"},

	{"node --advertise", "Config.ClientAdvertise", "--advertise-client-urls"},
	{"restore --name", "RestoreOptions.Name", same},
	{"restore --cluster", "RestoreOptions.Cluster", "--initial-cluster-token"},
	{"restore --seeds", "server.RestoreOptions.Seeds", "--initial-cluster"},
	{"remove --below-floor", "Node.RemoveBelowFloor or `muster remove --below-floor`", same},
	{"revoke --unlisted", "`muster cert revoke --unlisted`", same},
}

// TokenSteps is a part of a template: the commands that create a cluster token and start a node with it.
const TokenSteps = `    muster token new > token
    muster serve --token-file token …
    export MUSTER_TOKEN_FILE=$PWD/token    # for the other commands`

// containerTokenSteps replaces [TokenSteps] in the image. Its users may not have muster on their machine, and the
// container's user can't read their files. The shell writes this file, so it needs the umask.
const containerTokenSteps = `    (umask 077; echo "MUSTER_TOKEN=$(docker run --rm IMAGE token new)" > token.env)
    docker run --env-file token.env … IMAGE serve …`

// calls maps the CLI commands in message templates to the Go calls that an embedding program uses instead. The first
// match wins. Server-only commands, such as `muster backup`, need no entry: they work with an embedded server too.
var calls = []struct{ command, call string }{
	{TokenSteps, "    token := muster.NewToken(0) // once, and keep it secret; `muster token new` does the same\n    cfg.Token = token"},
	{"run `muster why`", "call Node.Why"},
	{"`muster why`", "Node.Why"},
	{"run `muster status`", "call Node.Status"},
	{"`muster status`", "Node.Status"},
	{"run `muster members`", "call Node.Status"},
	{"run `muster remove {ID} --below-floor`", "call Node.RemoveBelowFloor for {ID}"},
	{"; `muster serve` does that by itself", ""},
	{"start each member that still has its data, also learners, and run `muster recover quorum ", "stop each member " +
		"that still has its data, also learners, and call muster.Recover on the best one, or run `muster recover quorum --data-dir DIR "},
	{"(without that flag, it is a dry run)", "(with the directory of each member; without the name of the cluster, it is a dry run)"},
	{"run `muster recover quorum ", "stop the members, and call muster.Recover or run `muster recover quorum --data-dir DIR "},
	{"let the program delete data", "let the program delete data, with a context from muster.WithReserve"},
	{"`muster token new` prints", "muster.NewToken returns"},
	{"`muster token create` prints", "muster.NewToken with Authority.AddToken creates"},

	// These entries keep the CLI command next to the Go call. The command shows which arguments to pass, and can be run
	// as is if the program uses package admin or server.
	{"run `muster plan`", "call Node.Plan or run `muster plan`"},
	{"run `muster remove ", "call Node.Remove or run `muster remove "},
	{"with `muster remove ", "with Node.Remove or `muster remove "},
	{"run `muster promote ", "call Node.Promote or run `muster promote "},
	{"run `muster approve ", "call Node.Approve or run `muster approve "},
	{"run `muster resume`", "call Node.SetPolicy or run `muster resume`"},
	{"run `muster policy set", "call Node.SetPolicy or run `muster policy set"},
	{"with `muster policy set", "with Node.SetPolicy or `muster policy set"},
	{"run `muster abandon-genesis ", "call Node.AbandonGenesis or run `muster abandon-genesis "},
	{"run `muster token add ", "call Authority.AddToken or run `muster token add "},
	{"run `muster token witness`", "call muster.NewWitnessToken and Authority.AddToken, or run `muster token witness`"},
	{"from `muster token witness`", "from muster.NewWitnessToken or `muster token witness`"},
	{"run `muster cert retire`, which", "call Authority.Retire or run `muster cert retire`, which"},
	{"run `muster cert retire --force`", "call Authority.ForceRetire or run `muster cert retire --force`"},
	{"`muster token list`", "Authority.Trust or `muster token list`"},
	{"run `muster recover force-new ", "call muster.ForceNew or run `muster recover force-new "},
	{"run `muster recover rejoin ", "call muster.Rejoin or run `muster recover rejoin "},
	{"run `muster snapshot save FILE --allow-doubtful`", "call Node.ForceBackup or run `muster snapshot save FILE --allow-doubtful`"},
	{"run `muster snapshot save ", "call muster.OpenRemains or, for package server, run `muster snapshot save "},
}
