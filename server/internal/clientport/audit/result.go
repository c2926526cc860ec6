package audit

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// result is the outcome of a request.
type result string

const (
	succeeded       result = "ok"
	started         result = "started" // another record follows at the end
	denied          result = "denied"
	unauthenticated result = "unauthenticated"
	failed          result = "failed" // nothing was changed
	unknown         result = "unknown"
)

// refusals maps authentication and permission errors to audit results.
var refusals = []struct {
	err    error
	result result
}{
	{rpctypes.ErrGRPCPermissionDenied, denied},
	{rpctypes.ErrGRPCUserEmpty, unauthenticated},
	{rpctypes.ErrGRPCInvalidAuthToken, unauthenticated},
	{rpctypes.ErrGRPCAuthOldRevision, unauthenticated},
	{rpctypes.ErrGRPCAuthFailed, unauthenticated},
	{kv.ErrNoPasswordUser, unauthenticated},
}

// resultOf classifies a request's error for the audit log. mayHaveChanged is false if the request is read-only or never
// reached its handler.
func resultOf(err error, mayHaveChanged bool) result {
	if err == nil {
		return succeeded
	}
	// Also match the client-side form of each error, which the Lock and Election services return.
	is := func(target error) bool { return errors.Is(err, target) || errors.Is(err, rpctypes.Error(target)) }
	for _, r := range refusals {
		if is(r.err) {
			return r.result
		}
	}
	if status.Code(err) == codes.Unauthenticated { // also the errors of package access
		return unauthenticated
	}
	if !mayHaveChanged || is(rpctypes.ErrGRPCNoLeader) || is(rpctypes.ErrGRPCUnhealthy) {
		return failed
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return unknown
	}
	var code codes.Code
	if st, ok := status.FromError(err); ok {
		code = st.Code()
	} else if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = e.Code()
	}
	switch code {
	case codes.Unavailable, codes.Canceled, codes.DeadlineExceeded, codes.Unknown, codes.Internal:
		return unknown
	}
	return failed
}

// wants reports whether a request belongs in the audit log.
func (l *Log) wants(c route.Audit, res result) bool {
	return c == route.Change || c == route.Access || c == route.Read && !l.cfg.NoReads || res == denied || res == unauthenticated
}

// entry holds the fields that the audit records of all requests have.
type entry struct {
	sender gateway.Sender
	user   string
	action string
	class  route.Audit
	result result
	err    string
}

// record queues the audit record for a request. It calls details to add the action-specific fields.
func (l *Log) record(e entry, details func(*recordBuilder)) {
	// Reads and failed requests may fill only half of the queue, so that they can't crowd out the records of writes.
	size, queue := maxRefusedBytes, maxPending/2
	if e.result == succeeded || e.result == started || e.result == unknown {
		size = maxRecordBytes
		if e.class == route.Change || e.class == route.Access {
			queue = maxPending
		}
	}
	r := l.begin(e.action, size)
	r.verbatim("result", string(e.result))
	r.verbatim("addr", e.sender.Addr)
	r.verbatim("via", e.sender.Via)
	r.text("user", e.user)
	r.text("cert", e.sender.Cert)
	r.verbatim("cert_serial", e.sender.Serial)
	r.text("cert_authority", e.sender.Authority)
	r.text("error", e.err)
	details(r)
	l.add(r, queue)
}
