// Package route defines the rules for each request to the client port: who may send it, how far the member must have
// caught up to check that, when it is audited, and whether a member that can't serve redirects it.
//
// [Sections] is the table of HTTP routes, and [OfRPC] that of gRPC methods. All checks take their rules from these
// tables, and docs/reference/api.md is generated from Sections. An unlisted route or method has the zero [Rule], which
// is the strictest.
package route

// Rule says how requests to an HTTP route or a gRPC method are authorized, audited and redirected.
type Rule struct {
	Permission Permission
	State      State
	Audit      Audit
	Redirect   Redirect
}

// Permission says who may send a request.
//
// On an address whose certificate comes from the cluster, each permission except Public and Login also requires a
// client certificate or a user's password. Package access checks that.
type Permission byte

const (
	// Root requires the role root while authentication is enabled.
	Root Permission = iota
	// Certificate requires a client certificate of the cluster. While authentication is enabled, its user must exist.
	Certificate
	// User requires the caller to be authenticated, if authentication is enabled.
	User
	// ByRequest means that the required permission depends on the keys or the user named in the request. The state
	// machine checks writes, and the handler checks reads.
	ByRequest
	// Anyone requires no user.
	Anyone
	// Login is for the requests with which a user presents a password. They need no certificate while
	// authentication is enabled.
	Login
	// Public requires nothing.
	Public
	// AsRPC is for HTTP requests that become gRPC calls, and are checked as such.
	AsRPC
)

// State says how far a member must have caught up before it checks a permission. etcd opens its port only after it has
// caught up. A muster member accepts requests earlier, when its store may be empty or old, and so may lack users that
// the cluster has.
//
// The states are listed from the strictest to the weakest.
type State byte

const (
	// Latest requires the member to have applied every entry committed before the request. This needs a quorum.
	Latest State = iota
	// LatestOrRefusing is like Latest, but lets root lower min-copies or approve a node while the cluster is refusing
	// writes for lack of copies. A read index may time out in that state, so an up-to-date voter checks the request
	// against its local state instead.
	LatestOrRefusing
	// SinceStart requires a member that has caught up at least once since it was started.
	SinceStart
	// SinceJoin requires that the member has caught up at least once since it joined. A restarted member must catch up
	// again, unless the leader confirms that its users are current or there is no leader to ask. A leader only has to
	// satisfy LatestOrRefusing.
	SinceJoin
	// SinceJoinOrCertificate is like SinceJoin, but serves an HTTP request with root's certificate without catching up,
	// at the risk of missing that certificate's revocation. The states below make the same exception.
	SinceJoinOrCertificate
	// Predicted is like SinceJoin, but it is enough that the member has the committed entries in its log, even if it
	// has not applied them. The handler checks the caller against the users that those entries will produce.
	Predicted
	// Local requires that the member has received the cluster's state and, after a restart, has replayed its own log.
	// It needs no quorum.
	Local
	// LocalOrNoCluster is like Local, but also lets a node serve the request before joining a cluster. In that case,
	// the handler must not give the caller any power over the cluster that the node later joins.
	LocalOrNoCluster
	// AnyState requires nothing. It is only for requests whose permission doesn't depend on the users.
	AnyState
)

// Audit says when a request gets into the audit log. A request whose caller is refused is always recorded, and so
// is one for which a password was checked.
type Audit byte

const (
	// Change is for requests that may change something. They are always written to the audit log.
	Change Audit = iota
	// Access is for requests that change nothing, but are always written to the audit log.
	Access
	// Read is for requests that are written to the audit log unless it is configured to omit reads.
	Read
	// Routine is for requests that are audited only if the caller is refused or a password was checked.
	Routine
	// Forwarded is for HTTP requests that become gRPC calls or reads of the store, and are audited as such. The HTTP
	// request itself is audited if it fails before that.
	Forwarded
)

// Redirect says what happens to a gRPC call while a member sends its clients to other members. An HTTP route
// with a value other than Keep is refused only while the member's data is known to be wrong.
type Redirect byte

const (
	// Keep marks requests that are never redirected: requests about the member itself, and an operator's requests to
	// repair the cluster.
	Keep Redirect = iota
	// KeepWithData is for requests that a member can serve from a stale store. They are redirected to another member
	// only if this one has not received the cluster's state yet.
	KeepWithData
	// KeepWithLog is for requests that a member can serve locally once its log is up to date, before applying the log.
	KeepWithLog
	// SendAway is for requests that are redirected to another member, as they need a recent store or a working disk.
	SendAway
)
