package admin

import (
	"context"
	"errors"
	"net/http"

	"github.com/musterhq/muster"
)

// Outcome tells whether a failed request may have changed something.
type Outcome string

const (
	// DidNotHappen means that the request changed nothing.
	DidNotHappen Outcome = "did_not_happen"
	// Unknown means that the change may have happened, or may still happen.
	Unknown Outcome = "unknown"
)

// Error is the response to a request under /v1/ that failed.
type Error struct {
	Code    string  `json:"code"` // a name that does not change between releases
	Message string  `json:"error"`
	Outcome Outcome `json:"outcome"`
}

// The values of Error.Code. docs/reference/api.md explains them.
const (
	CodeDiskFull         = "disk_full"
	CodeFailed           = "failed"
	CodeInvalid          = "invalid"
	CodeNoLeader         = "no_leader"
	CodeNoSuchMember     = "no_such_member"
	CodeNotMember        = "not_member"
	CodeOverloaded       = "overloaded"
	CodePermissionDenied = "permission_denied"
	CodeRefused          = "refused"
	CodeRemoved          = "removed"
	CodeStopped          = "stopped"
	CodeTooFewCopies     = "too_few_copies"
	CodeUnauthenticated  = "unauthenticated"
	CodeUnknownOutcome   = "unknown_outcome"
	CodeWitness          = "witness"
)

// Error implements error.
func (e *Error) Error() string { return e.Message }

var (
	errNoSuchMember = errors.New("no member has the name or ID")
	errNoAnswer     = errors.New("no answer")
)

// errorResponse returns the status code and the body for an error.
func (h *Handler) errorResponse(err error) (int, *Error) {
	if e, ok := errors.AsType[*Error](err); ok { // the response of another member
		return http.StatusBadGateway, &Error{Code: e.Code, Message: err.Error(), Outcome: e.Outcome}
	}
	for _, known := range []struct {
		err    error
		code   string
		status int
	}{
		{muster.ErrUnknownOutcome, CodeUnknownOutcome, http.StatusGatewayTimeout},
		{muster.ErrNotMember, CodeNotMember, http.StatusServiceUnavailable},
		{muster.ErrNotLeader, CodeNoLeader, http.StatusServiceUnavailable},
		{errNoAnswer, CodeNoLeader, http.StatusServiceUnavailable},
		{muster.ErrOverloaded, CodeOverloaded, http.StatusTooManyRequests},
		{muster.ErrDiskFull, CodeDiskFull, http.StatusInsufficientStorage},
		{muster.ErrTooFewCopies, CodeTooFewCopies, http.StatusServiceUnavailable},
		{muster.ErrWitness, CodeWitness, http.StatusMisdirectedRequest},
		{muster.ErrStateDiffers, CodeRefused, http.StatusServiceUnavailable},
		{muster.ErrRefused, CodeRefused, http.StatusConflict},
		{muster.ErrConfig, CodeInvalid, http.StatusBadRequest},
		{muster.ErrRemoved, CodeRemoved, http.StatusGone},
		{muster.ErrStopped, CodeStopped, http.StatusServiceUnavailable},
		{errNoSuchMember, CodeNoSuchMember, http.StatusNotFound},
		{context.DeadlineExceeded, CodeUnknownOutcome, http.StatusGatewayTimeout},
		{context.Canceled, CodeUnknownOutcome, http.StatusGatewayTimeout},
	} {
		if !errors.Is(err, known.err) {
			continue
		}
		e := &Error{Code: known.code, Message: err.Error(), Outcome: DidNotHappen}
		switch known.code {
		case CodeUnknownOutcome:
			e.Outcome = Unknown
		case CodeNotMember:
			_, explained := errors.AsType[*muster.WaitError](err)
			if why := h.node.Why(); len(why) > 0 && !explained {
				e.Message += ": " + why[0].Text
			}
		}
		return known.status, e
	}
	return http.StatusInternalServerError, &Error{Code: CodeFailed, Message: err.Error(), Outcome: Unknown}
}
