package etcdapi

import (
	"bytes"
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv"
)

// permission checks the caller of a stream again if a command, a migration or a snapshot has changed the users or roles.
type permission struct {
	server *Server
	may    func(*kv.Auth, kv.Caller) error

	checked *kv.Auth // the users of the last successful check
	user    string   // the caller at that check. It is kept because a stream outlasts its login token.
}

// caller returns the stream's user as if it had just logged in.
func (p *permission) caller(now *kv.Auth) kv.Caller {
	return kv.Caller{Name: p.user, Revision: now.Revision()}
}

// check returns an error, which ends the stream, if the caller no longer has permission.
func (p *permission) check(ctx context.Context) error {
	store := p.server.cfg.Store
	now := store.Auth()
	if !now.Enabled() || now == p.checked && p.user != "" {
		return nil
	}
	c, err := p.caller(now), error(nil)
	if p.user == "" {
		c, _ = p.server.commonCaller(ctx, store.AuthOutlook(wholeLog)) // with an invalid token, it is anonymous
	} else if hasToken(ctx) && !samePassword(p.checked, now, p.user) {
		err = rpctypes.ErrGRPCInvalidAuthToken
	}
	if err == nil {
		err = p.may(now, c)
	}
	if err != nil {
		// End the stream with Unavailable, so that etcd's client logs in again and resumes the watches that are still
		// permitted. Don't cancel single watches instead: etcd's Go client closes their channels without an error, and
		// panics if a progress response arrives right after the cancellation.
		return reopenError{"the caller's permissions have changed", err}
	}
	p.checked, p.user = now, c.Name
	return nil
}

// samePassword reports whether a user has the same password hash in a and b. Hashes are salted, so a user who was
// deleted and recreated with the same password doesn't match. Setting the same password again keeps the hash.
func samePassword(a, b *kv.Auth, name string) bool {
	u, _ := a.User(name)
	v, _ := b.User(name)
	return bytes.Equal(u.GetPassword(), v.GetPassword())
}

// RecheckStreams makes the idle watch streams check their callers' permissions again. Other streams do that before
// their next message.
func (s *Server) RecheckStreams() { close(*s.recheck.Swap(new(make(chan struct{})))) }
