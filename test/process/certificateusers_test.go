package process

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Under 0.6.0, an application could obtain certificates and cluster tokens. After the upgrade, they end with the
// application's certificate, or when authentication is enabled.
func TestUpgradeEndsWhatApplicationsHaveObtained(t *testing.T) {
	depth.Slow(t)
	for _, end := range []string{"revocation", "authentication"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			root, m := callerWithNewToken(t), newMember(t, "n1", "--single")
			m.Program = testproc.LastRelease.Muster(t)
			m.start(root...)
			app := root.issue(t, m.Client, "app", "")
			forged := app.issue(t, m.Client, "root", "")
			token := callerWithNewToken(t)
			forged.await(t, m.Client, 0, "was added", "token", "add", token[1])
			token.await(t, m.Client, 0, "", "put", "a", "b")

			m.term()
			m.Program = testproc.Muster(t)
			m.start(root...)
			app.await(t, m.Client, 1, "an application's certificate", "token", "create")
			if end == "revocation" {
				root.await(t, m.Client, 0, "were revoked too", "cert", "revoke", app[3])
			} else {
				for _, command := range []string{"user add root:secret", "user add app:secret", "auth enable"} {
					root.await(t, m.Client, 0, "", strings.Fields(command)...)
				}
				app.await(t, m.Client, 0, "renewed", "cert", "renew")
			}
			forged.await(t, m.Client, 1, "was revoked", "put", "a", "b")
			token.await(t, m.Client, 1, "was revoked", "put", "a", "b")
			root.await(t, m.Client, 0, "", "put", "a", "b")
		})
	}
}
