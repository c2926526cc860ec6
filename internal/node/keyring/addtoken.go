package keyring

import (
	"context"

	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/pki"
)

// AddToken makes t valid for the cluster. originOf checks the caller's credentials, and returns the origin to record
// with the token. It runs in the same atomic update that adds the token, so that the credentials can't be revoked in
// between. It is nil if the program itself adds the token.
func (k *Keeper) AddToken(ctx context.Context, t trust.Token, originOf func(*trust.Record) (pki.Origin, error)) error {
	if err := k.CheckWitness(ctx, t); err != nil {
		return err
	}
	return k.Edit(ctx, "the token "+t.ID()+" was added", func(r *trust.Record) (changed bool, err error) {
		var origin pki.Origin
		if originOf != nil {
			if origin, err = originOf(r); err != nil {
				return false, err
			}
		}
		k.RevokeReplaced(r, t)
		return r.AddToken(t, origin, k.Keyring.Clock.Now())
	})
}
