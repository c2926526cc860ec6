package console

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kvshared/keyrange"
	"github.com/musterhq/muster/kv"
)

// user is the sender of a request, with the users and roles that apply to the request.
type user struct {
	auth   *kv.Auth
	caller kv.Caller
}

// span is the range of keys from From up to, but not including, To.
type span struct {
	From []byte `json:"from"`
	To   []byte `json:"to"` // nil: no upper end
}

// spans returns the ranges in which u has the permission READ or WRITE, sorted by their
// first key. The ranges may overlap.
func (u user) spans(kind authpb.Permission_Type) []span {
	if u.auth.MayAdminister(u.caller) == nil {
		return []span{{}}
	}
	out := []span{}
	account, _ := u.auth.User(u.caller.Name)
	for _, name := range account.GetRoles() {
		role, _ := u.auth.Role(name)
		for _, p := range role.GetKeyPermission() {
			if p.GetPermType() != kind && p.GetPermType() != authpb.Permission_READWRITE {
				continue
			}
			s := keyrange.Of(p.GetKey(), p.GetRangeEnd())
			if s.Single {
				s.To = keyrange.After(s.From)
			}
			out = append(out, span{s.From, s.To})
		}
	}
	slices.SortFunc(out, func(a, b span) int { return bytes.Compare(a.From, b.From) })
	return out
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

// session returns the sender's name and permissions.
func (c *Console) session(ctx context.Context, _ struct{}) (resp sessionResponse, err error) {
	_, err = c.read(ctx, func(u user) error {
		resp = sessionResponse{u.caller.Name, u.spans(authpb.Permission_READ), u.spans(authpb.Permission_WRITE)}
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
