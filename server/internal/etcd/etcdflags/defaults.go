package etcdflags

// These are the default names of a member and of a cluster in etcd and etcdutl.
const (
	DefaultMemberName  = "default"
	DefaultClusterName = "etcd-cluster"
)

// MaxRequestBytes is the highest value of --max-request-bytes that the server accepts. A write is one entry of the
// log, which must fit in one message between members.
const MaxRequestBytes = 32 << 20
