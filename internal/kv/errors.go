package kv

import (
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv/auth"
	"github.com/musterhq/muster/internal/kv/engine"
)

// These errors reject a request. They are etcd's own gRPC errors, so that a server can
// return them unchanged. Compare with [errors.Is].
var (
	ErrEmptyKey          = rpctypes.ErrGRPCEmptyKey          // the request has no key
	ErrKeyNotFound       = rpctypes.ErrGRPCKeyNotFound       // ignore_value or ignore_lease for a missing key; an empty operation
	ErrValueProvided     = rpctypes.ErrGRPCValueProvided     // ignore_value together with a value
	ErrLeaseProvided     = rpctypes.ErrGRPCLeaseProvided     // ignore_lease together with a lease
	ErrTooManyOps        = rpctypes.ErrGRPCTooManyOps        // more than MaxTxnOps operations in a transaction
	ErrDuplicateKey      = rpctypes.ErrGRPCDuplicateKey      // a transaction writes one key twice
	ErrInvalidSortOption = rpctypes.ErrGRPCInvalidSortOption // the sort order or target is unknown
	ErrFutureRev         = rpctypes.ErrGRPCFutureRev         // the revision asked for does not exist yet
	ErrCompacted         = rpctypes.ErrGRPCCompacted         // the revision asked for is compacted
	ErrLeaseNotFound     = rpctypes.ErrGRPCLeaseNotFound     // the lease to revoke, or to attach a key to, does not exist
	ErrLeaseExists       = rpctypes.ErrGRPCLeaseExist        // a lease with this ID exists
	ErrLeaseTTLTooLarge  = rpctypes.ErrGRPCLeaseTTLTooLarge  // the TTL is greater than etcdsnap.MaxLeaseTTL
	ErrNoSpace           = rpctypes.ErrGRPCNoSpace           // the alarm NOSPACE is raised, and the request needs space
	ErrCorrupt           = rpctypes.ErrGRPCCorrupt           // the alarm CORRUPT is raised
)

// These errors are returned by authentication and by requests that change users and
// roles. They are etcd's own gRPC errors.
var (
	ErrUserEmpty        = rpctypes.ErrGRPCUserEmpty        // the caller is anonymous; a user has no name
	ErrPermissionDenied = rpctypes.ErrGRPCPermissionDenied // the caller lacks the permission
	ErrAuthOldRevision  = rpctypes.ErrGRPCAuthOldRevision  // users or roles changed since the caller was authenticated
	ErrAuthNotEnabled   = rpctypes.ErrGRPCAuthNotEnabled   // authentication is disabled, so no tokens are issued
	ErrAuthFailed       = rpctypes.ErrGRPCAuthFailed       // wrong user name or password
	ErrInvalidAuthMgmt  = rpctypes.ErrGRPCInvalidAuthMgmt  // root would lose its rights; a permission has an invalid range
	ErrUserAlreadyExist = rpctypes.ErrGRPCUserAlreadyExist // a user with this name exists
	ErrUserNotFound     = rpctypes.ErrGRPCUserNotFound     // the user does not exist
	ErrRoleNotFound     = rpctypes.ErrGRPCRoleNotFound     // the role does not exist

	// ErrNoPasswordUser is returned when a user without a password tries to
	// authenticate with one, and when the hash of a new password is not valid
	// base64. etcd has no variable for this error.
	ErrNoPasswordUser = auth.ErrNoPasswordUser
)

// ErrPreviousTooLarge means that the previous values of a write would exceed the size of a gRPC message. etcd has no
// such error: it executes the request, and then fails to send the response.
var ErrPreviousTooLarge = status.Error(codes.ResourceExhausted, "muster: the previous values requested with prev_kv exceed 1 GiB, "+
	"which is too much for one response: leave out prev_kv or split the request; nothing was changed")

// ErrResponseDropped is the reply to a write that was applied, but whose response exceeds [Options.MaxResponseBytes].
// It is the only error in a [Reply] for a command that may have changed something.
var ErrResponseDropped = status.Error(codes.Unknown, "muster: the request was applied, but the keys of its response "+
	"don't fit in this member's memory")

// These errors reject a request during a migration from etcd. The request changed
// nothing.
var (
	ErrMigrating = status.Error(codes.FailedPrecondition, "muster: this cluster is read-only while it follows etcd in a migration: "+
		"write to etcd, or run `muster migrate finish`")
	ErrMigrationAborted = status.Error(codes.FailedPrecondition, "muster: this cluster is read-only because its migration from etcd "+
		"was aborted: write to etcd, or continue with `muster migrate --from`")
	ErrMigrationIncomplete = status.Error(codes.Unavailable, "muster: this cluster has not copied all data of etcd yet: "+
		"`muster migrate status` shows the progress")
)

// ErrJumpDue rejects a request to a restored cluster that has not raised its revision yet; see [Store.JumpDue]. The
// request changed nothing.
var ErrJumpDue = status.Error(codes.Unavailable, "muster: this cluster was restored, and has not raised its revision yet; "+
	"`muster why` shows what it waits for")

var (
	// ErrBadCommand is the reply to a command that this package did not encode. The
	// command changed nothing on any member.
	ErrBadCommand = errors.New("kv: invalid command: encode commands with kv.EncodePut and similar functions")

	// ErrLeaseTerm rejects a lease command from a former leader, or a lease checkpoint that arrives after a newer
	// checkpoint from the same leader. The command changed nothing.
	ErrLeaseTerm = errors.New("kv: lease command of a former leader, or older than the last checkpoint")

	// ErrClosed is returned if the store has not been opened or is closed.
	ErrClosed = engine.ErrClosed
)

// IsDamage reports whether an operation of a store failed because a file is damaged or
// missing. A read that failed in this way can be repeated at another member.
func IsDamage(err error) bool { return engine.IsDamage(err) }
