package etcdapi

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// ErrDuplicate means that the member refuses all requests because its cluster is an accidental duplicate, founded by a
// node that had lost its data.
var ErrDuplicate error = wording.Error("it is in a second cluster, which a node founded after losing its data; run `muster why` on it")

// toGRPC converts an error of the node or the store to the one that etcd would
// return. Errors that have a gRPC status already, like those of package kv, keep
// it.
//
// The result never has the code Canceled or DeadlineExceeded: clientv3 sends a
// write again after these two (isContextError in its retry_interceptor.go), and a
// write whose outcome is unknown could be applied twice. After Unavailable it
// repeats only reads.
func (s *Server) toGRPC(err error) error {
	if err == nil {
		return nil
	}
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case is(muster.ErrUnknownOutcome):
		return rpctypes.ErrGRPCTimeout
	case is(muster.ErrNotLeader):
		return rpctypes.ErrGRPCNoLeader
	case is(muster.ErrOverloaded):
		return rpctypes.ErrGRPCRequestTooManyRequests
	case is(muster.ErrDiskFull):
		// Use the same gRPC code as etcd does for an exceeded quota.
		return nodeError{status.Newf(codes.ResourceExhausted, "muster: %v", err), muster.ErrDiskFull}
	case is(muster.ErrTooFewCopies):
		return status.Errorf(codes.Unavailable, "muster: %v; nothing was changed, `muster why` says more", muster.ErrTooFewCopies)
	case is(muster.ErrStateDiffers):
		return nodeError{status.Newf(codes.Unavailable, "muster: %v", err), muster.ErrStateDiffers}
	case is(muster.ErrNotMember):
		return s.NotMember()
	case is(muster.ErrRemoved):
		return status.Error(codes.Unavailable, "muster: this member was removed from the cluster; ask another endpoint")
	case is(muster.ErrRefused):
		if r, ok := errors.AsType[*muster.RefusedError](err); ok && refusals[r.Code] != nil {
			return refusals[r.Code]
		}
		return refusedInWords(err)
	case is(muster.ErrStopped), is(kv.ErrClosed), is(budget.ErrClosed), kv.IsDamage(err):
		return rpctypes.ErrGRPCStopped
	case is(budget.ErrTooLarge):
		return status.Errorf(codes.ResourceExhausted,
			"muster: %v: split the range, or read it in the order of keys with a limit or RangeStream; nothing was changed", err)
	case is(muster.ErrTooLarge):
		return rpctypes.ErrGRPCRequestTooLarge
	case is(context.DeadlineExceeded), is(context.Canceled):
		return rpctypes.ErrGRPCTimeout
	}
	// errors.As also finds a wrapped status. Clients expect the text of that status, without
	// the wrapping.
	var withStatus interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &withStatus) {
		return status.Error(codes.Unknown, "muster: "+err.Error())
	}
	st := withStatus.GRPCStatus()
	if c := st.Code(); c == codes.Canceled || c == codes.DeadlineExceeded {
		return rpctypes.ErrGRPCTimeout
	}
	return st.Err()
}

// refusedInWords converts the error of a refused request to a gRPC error that keeps muster's own message.
func refusedInWords(err error) error {
	return status.Errorf(codes.FailedPrecondition, "muster: %v", err)
}

// NotMember returns the error of a node that is in no cluster yet. The message says what
// the node is waiting for.
func (s *Server) NotMember() error {
	why := "it is still forming or joining; `muster why` says what it waits for"
	if rs := s.cfg.Node.RecentWhy(); len(rs) > 0 {
		why = rs[0].Text
	}
	return nodeError{status.New(codes.Unavailable, "muster: this node is in no cluster yet: "+why), muster.ErrNotMember}
}

// nodeError is a gRPC error for which errors.Is also matches the original error of package muster.
type nodeError struct {
	status *status.Status
	cause  error
}

func (e nodeError) Error() string { return e.status.String() }

// GRPCStatus returns the status for the client.
func (e nodeError) GRPCStatus() *status.Status { return e.status }

func (e nodeError) Unwrap() error { return e.cause }

// refusals maps muster's codes for a refused membership change to etcd's errors. For
// other codes the client gets muster's own message.
var refusals = map[string]error{
	reasoncode.PeerAddrTaken:     rpctypes.ErrGRPCPeerURLExist,
	reasoncode.IDTaken:           rpctypes.ErrGRPCMemberExist,
	reasoncode.UnknownMember:     rpctypes.ErrGRPCMemberNotFound,
	reasoncode.AlreadyRemoved:    rpctypes.ErrGRPCMemberNotFound,
	reasoncode.NotLearner:        rpctypes.ErrGRPCMemberNotLearner,
	reasoncode.NotThere:          rpctypes.ErrGRPCLearnerNotReady,
	reasoncode.NotActive:         rpctypes.ErrGRPCLearnerNotReady,
	reasoncode.NotStable:         rpctypes.ErrGRPCLearnerNotReady,
	reasoncode.Stopping:          rpctypes.ErrGRPCLearnerNotReady,
	reasoncode.CatchingUp:        rpctypes.ErrGRPCLearnerNotReady,
	reasoncode.ReceivingSnapshot: rpctypes.ErrGRPCLearnerNotReady,
	reasoncode.WouldLoseQuorum:   rpctypes.ErrGRPCUnhealthy,
	reasoncode.NoQuorum:          rpctypes.ErrGRPCUnhealthy,
	reasoncode.LastVoter:         rpctypes.ErrGRPCMemberNotEnoughStarted,
}
