package server

import (
	"testing"

	"github.com/musterhq/muster"
)

func TestPeerPortWarningOnlyWithoutToken(t *testing.T) {
	for _, tls := range []muster.PeerTLS{{Auto: true}, {SystemRoots: true}} {
		if peerPortWarning(muster.Config{PeerTLS: tls}) == "" {
			t.Errorf("%+v without a token: no warning", tls)
		}
		if w := peerPortWarning(muster.Config{PeerTLS: tls, JoinToken: "secret"}); w != "" {
			t.Errorf("%+v with a token: %s", tls, w)
		}
	}
}
