package etcdflags

// These are the default names of a member and of a cluster in etcd and etcdutl.
const (
	DefaultMemberName  = "default"
	DefaultClusterName = "etcd-cluster"
)

// MaxRequestBytes is the highest value of --max-request-bytes that the server accepts.
const MaxRequestBytes = 32 << 20
