package console

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/server/internal/service/space"
)

// user is the caller of a web console request, with the auth state against which its permissions are checked.
type user struct {
	auth   *kv.Auth
	caller kv.Caller
}

// quorumTimeout is how long a read waits for a read index.
const quorumTimeout = time.Second

// read identifies the sender of a request and calls f, which reads from the store. The
// read is linearizable if a quorum responds in time. Otherwise f reads the data that this
// member has, and stale is true.
func (c *Console) read(ctx context.Context, f func(user) error) (stale bool, err error) {
	if stale = c.Node.Glance().Leader == 0; !stale {
		wait, cancel := context.WithTimeout(ctx, quorumTimeout)
		defer cancel()
		_, err := c.Node.ReadIndex(wait)
		stale = err != nil
	}
	return stale, c.API.ReadLocal(ctx, func(auth *kv.Auth, caller kv.Caller) error {
		// Refuse anonymous callers and outdated tokens. MayRead detects both, whatever the key.
		if err := auth.MayRead(caller, []byte{0}, nil); err != nil && !errors.Is(err, kv.ErrPermissionDenied) {
			return err
		}
		return f(user{auth, caller})
	})
}

type sessionResponse struct {
	User  string `json:"user"` // empty while authentication is disabled
	Read  []span `json:"read"`
	Write []span `json:"write"`
}

// span is the JSON form of a range of keys.
type span struct {
	From []byte `json:"from"`
	To   []byte `json:"to"` // exclusive; nil: no upper end
}

func spansOf(keys keyrange.Spans) []span {
	out := make([]span, len(keys))
	for i, s := range keys {
		out[i] = span{s.From, s.To}
	}
	return out
}

// session returns the sender's name and permissions.
func (c *Console) session(ctx context.Context, _ struct{}) (resp sessionResponse, err error) {
	_, err = c.read(ctx, func(u user) error {
		read, write := space.Permitted(u.auth, u.caller.Name)
		resp = sessionResponse{u.caller.Name, spansOf(read), spansOf(write)}
		return nil
	})
	return resp, err
}

type signInRequest struct {
	Name     string `json:"name"`
	Password string `json:"password"`
}

// signIn returns a login token of the etcd API.
func (c *Console) signIn(ctx context.Context, r signInRequest) (string, error) {
	resp, err := pb.NewAuthClient(c.Conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: r.Name, Password: r.Password})
	return resp.GetToken(), err
}
