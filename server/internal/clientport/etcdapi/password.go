package etcdapi

import (
	"cmp"
	"context"
	"encoding/base64"
	"runtime"
	"time"

	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// newPasswordSlots returns a semaphore that limits password hashing to half of the CPUs. Hashing is deliberately slow
// and any client can trigger it, so it could otherwise starve other requests.
func newPasswordSlots() *budget.Slots { return budget.NewSlots(max(1, runtime.GOMAXPROCS(0)/2)) }

// WaitingForPasswords describes the requests that wait for a password to be hashed.
func (s *Server) WaitingForPasswords() fair.Waiting { return s.passwords.Waiting() }

// runHash calls hash within the limit on concurrent password hashing, and adds the time to the client's statistics.
func (s *Server) runHash(ctx context.Context, hash func()) error {
	return s.passwords.Run(ctx, s.client(ctx), func() {
		began := time.Now()
		hash()
		countedOf(ctx).hashTime += time.Since(began)
	})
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
	var wrong error
	compare := func() { wrong = bcrypt.CompareHashAndPassword(u.GetPassword(), []byte(password)) }
	if err := s.runHash(ctx, compare); err != nil {
		return s.toGRPC(err)
	}
	if wrong != nil {
		return kv.ErrAuthFailed
	}
	return nil
}

// UnlessSameKey is the metadata with which a caller of UserAdd or UserChangePassword asks for [ErrSamePassword].
const UnlessSameKey = "muster-unless-same"

// ErrSamePassword refuses a request because the user exists, and has the requested password, or none as requested.
var ErrSamePassword = status.Error(codes.AlreadyExists, "muster: the user has these credentials already")

// refuseSame returns [ErrSamePassword] if the caller has asked for it, and it applies. Only root gets that error,
// because it confirms a password.
func (s *authService) refuseSame(ctx context.Context, name, password string, noPassword bool) error {
	if metadata.ValueFromIncomingContext(ctx, UnlessSameKey) == nil {
		return nil
	}
	auth, err := s.readAuthAsRoot(ctx)
	if err != nil {
		return err
	}
	user, same := auth.User(name)
	if same = same && user.GetOptions().GetNoPassword() == noPassword; same && !noPassword {
		compare := func() { same = bcrypt.CompareHashAndPassword(user.GetPassword(), []byte(password)) == nil }
		if err := s.runHash(ctx, compare); err != nil {
			return s.toGRPC(err)
		}
	}
	if same && len(password) <= maxPasswordBytes {
		return ErrSamePassword
	}
	return nil
}

// maxPasswordBytes is the length after which bcrypt ignores the rest of a password that it compares.
const maxPasswordBytes = 72

// hashPassword returns the hash that is stored for a user's new password. The caller must be
// allowed to set passwords. Errors are ready to be sent to the client.
//
// If the password and the bcrypt cost are unchanged, so is the hash. A new salt would end the user's
// streams, and provisioning tools set every password at each run.
func (s *authService) hashPassword(ctx context.Context, name, password string) (string, error) {
	auth, err := s.readAuthAsRoot(ctx) // the state machine checks this again
	if err != nil {
		return "", err
	}
	user, _ := auth.User(name)
	old, cost := user.GetPassword(), cmp.Or(s.cfg.Auth.BcryptCost, bcrypt.DefaultCost)
	var hash []byte
	var invalid error
	err = s.runHash(ctx, func() {
		hash, invalid = bcrypt.GenerateFromPassword([]byte(password), cost)
		if oldCost, _ := bcrypt.Cost(old); oldCost == cost && bcrypt.CompareHashAndPassword(old, []byte(password)) == nil {
			hash = old
		}
	})
	if err != nil {
		return "", s.toGRPC(err)
	}
	if invalid != nil {
		return "", status.Error(codes.Unknown, invalid.Error()) // for example, the password is too long
	}
	return base64.StdEncoding.EncodeToString(hash), nil
}
