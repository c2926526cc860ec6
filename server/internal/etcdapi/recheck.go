package etcdapi

import (
	"bytes"
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/kv"
)

// streamCaller identifies the caller of an open stream, whose permissions are checked again whenever the store has other
// users: after a command, a migration or a snapshot. The store publishes users together with keys, so a check between
// reading keys and sending them lets no key through that was written under other users.
type streamCaller struct {
	checked *kv.Auth // the users of the last successful check
	user    string   // the caller at that check. It is kept because a stream outlasts its login token.
}

// recheck calls may for the caller of ctx, unless the users are the same as at the last successful call. It returns an
// error that ends the stream if may fails, or if the caller's password has changed.
func (sc *streamCaller) recheck(ctx context.Context, s *Server, may func(*kv.Auth, kv.Caller) error) error {
	now := s.cfg.Store.Auth()
	if !now.Enabled() || now == sc.checked && sc.user != "" {
		return nil
	}
	c, err := kv.Caller{Name: sc.user, Revision: now.Revision()}, error(nil)
	if sc.user == "" {
		c, _ = s.commonCaller(ctx, s.cfg.Store.AuthOutlook(wholeLog)) // with an invalid token, it is anonymous
	} else if hasToken(ctx) && !samePassword(sc.checked, now, sc.user) {
		err = rpctypes.ErrGRPCInvalidAuthToken
	}
	if err == nil {
		err = may(now, c)
	}
	if err != nil {
		// After Unavailable, etcd's client logs in again and resumes its watches, or reports why it can't.
		return status.Errorf(codes.Unavailable, "muster: the caller's permissions have changed: %s", status.Convert(err).Message())
	}
	sc.checked, sc.user = now, c.Name
	return nil
}

// rootStream is a stream that ends when its caller loses the role root. Only one goroutine may send at a time.
type rootStream struct {
	grpc.ServerStream
	server *Server
	caller streamCaller
}

// SendMsg implements grpc.ServerStream.
func (s *rootStream) SendMsg(m any) error {
	if err := s.check(); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}

func (s *rootStream) check() error {
	return s.caller.recheck(s.Context(), s.server, (*kv.Auth).MayAdminister)
}

// cancelForbidden cancels the watches whose keys the caller may no longer read. In two cases it returns an error that
// ends the stream instead. Between the fragments of a revision, a client would lose the cancellation. And if no watch
// would be left, ending the stream costs nothing, and makes etcd's Go client report the reason.
func (ws *watchStream) cancelForbidden(ctx context.Context, betweenFragments bool) error {
	var forbidden []int64
	var refusal error
	err := ws.watcher.recheck(ctx, ws.Server, func(auth *kv.Auth, c kv.Caller) error {
		for id, w := range ws.watches {
			if err := auth.MayRead(c, w.key, w.end); err != nil {
				forbidden, refusal = append(forbidden, id), err
			}
		}
		if len(forbidden) < len(ws.watches) && !betweenFragments {
			return nil
		}
		return refusal
	})
	for i := 0; err == nil && i < len(forbidden); i++ {
		err = ws.cancel(forbidden[i], ws.toGRPC(refusal).Error())
	}
	return err
}

// samePassword reports whether a user has the same password hash in a and b. Hashes are salted, so a new user with the
// name and the password of a deleted one has another hash.
func samePassword(a, b *kv.Auth, name string) bool {
	u, _ := a.User(name)
	v, _ := b.User(name)
	return bytes.Equal(u.GetPassword(), v.GetPassword())
}

// RecheckStreams wakes the idle watch streams, so that they check their callers' permissions again. Other streams do
// that before their next message.
func (s *Server) RecheckStreams() { close(*s.recheck.Swap(new(make(chan struct{})))) }
