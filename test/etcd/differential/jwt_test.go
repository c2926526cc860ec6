package differential

import (
	"strings"
	"testing"
)

// TestJWT compares authentication with JWTs, for each type of signing key. In the last case
// the members can only verify tokens.
//
// With -seeds 2000, HS256 fails on several seeds, mostly because muster and etcd return different errors for a token
// that names a wrong revision.
func TestJWT(t *testing.T) {
	t.Parallel()
	for _, method := range []string{"RS256", "PS384", "ES512", "EdDSA", "HS256", "ES256 checked"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			method, checked := strings.CutSuffix(method, " checked")
			k := newSigners(t, method)
			spec := "--auth-token=jwt,sign-method=" + method
			if k.public != "" {
				spec += ",pub-key=" + k.public
			}
			if !checked {
				spec += ",priv-key=" + k.private
			}
			p := newPairOf(t, kindsWith(t, spec), 1)
			p.jwt = k
			p.run(t, (*seeds+14)/15, jwtProgram)
		})
	}
}
