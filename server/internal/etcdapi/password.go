package etcdapi

import (
	"cmp"
	"context"
	"encoding/base64"
	"runtime"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/kv"
)

// maxPasswordWaits is the number of requests that may wait for each slot of
// passwordLimit. At a tenth of a second per password, a queue of this length drains
// roughly within the request timeout.
const maxPasswordWaits = 64

// passwordLimit limits how many passwords are hashed at the same time. Hashing is
// slow on purpose, and anybody may ask for it. So at least half of the processors
// stay available for other requests.
type passwordLimit struct {
	slots   chan struct{}
	callers atomic.Int64 // running and waiting
}

func newPasswordLimit() *passwordLimit {
	return &passwordLimit{slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))}
}

// run calls hash when there is a free slot. It returns an error without calling
// hash if too many callers wait or if ctx ends.
func (p *passwordLimit) run(ctx context.Context, hash func()) error {
	defer p.callers.Add(-1)
	if p.callers.Add(1) > int64(cap(p.slots)*(1+maxPasswordWaits)) {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-p.slots }()
	hash()
	return nil
}

// checkPassword returns an error for the client if the password is not that of the
// user.
func (s *Server) checkPassword(ctx context.Context, auth *kv.Auth, name, password string) error {
	if !auth.Enabled() {
		return kv.ErrAuthNotEnabled
	}
	u, ok := auth.User(name)
	switch {
	case !ok:
		return kv.ErrAuthFailed
	case u.GetOptions().GetNoPassword():
		return kv.ErrNoPasswordUser
	}
	ctx, cancel := s.withClientDeadline(ctx)
	defer cancel()
	var wrong error
	if err := s.passwords.run(ctx, func() { wrong = bcrypt.CompareHashAndPassword(u.GetPassword(), []byte(password)) }); err != nil {
		return s.toGRPC(err)
	}
	if wrong != nil {
		return kv.ErrAuthFailed
	}
	return nil
}

// hashPassword returns the hash that is stored for a new password. The caller must be
// allowed to set passwords. Errors are ready to be sent to the client.
func (s *authService) hashPassword(ctx context.Context, password string) (string, error) {
	if _, err := s.readAuthAsRoot(ctx); err != nil { // the state machine checks this again
		return "", err
	}
	ctx, cancel := s.withClientDeadline(ctx)
	defer cancel()
	var hash []byte
	var invalid error
	err := s.passwords.run(ctx, func() {
		hash, invalid = bcrypt.GenerateFromPassword([]byte(password), cmp.Or(s.cfg.Auth.BcryptCost, bcrypt.DefaultCost))
	})
	if err != nil {
		return "", s.toGRPC(err)
	}
	if invalid != nil {
		return "", status.Error(codes.Unknown, invalid.Error()) // for example, the password is too long
	}
	return base64.StdEncoding.EncodeToString(hash), nil
}
