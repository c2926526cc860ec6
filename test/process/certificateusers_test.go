package process

import (
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

func TestCertificatesEndAcrossAnUpgrade(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	root, ms := callerWithNewToken(t), founders(t, 3)
	for _, m := range ms {
		m.Program = testproc.V04.Muster(t)
		m.start(root...)
	}
	upgrade := func(m *member) {
		m.term()
		m.Program = testproc.Muster(t)
		m.start(root...)
		root.await(t, m.Client, 0, "", "put", "a", "b")
	}
	n1, n3, dir := ms[0].Client, ms[2].Client, t.TempDir()
	operator := root.issue(t, n1, "root", "")
	app := operator.issue(t, n1, "app", "")
	before := app.issue(t, n1, "root", "")
	upgrade(ms[0])
	during := app.issue(t, n1, "root", "temporary")
	during.await(t, n3, 0, "renewed", "cert", "renew") // 0.4.0 drops the fields that it doesn't know
	root.await(t, n1, 1, "nothing was issued", "cert", "client", "guest", "--max-ttl=1h", "--dir", dir)
	root.await(t, n3, 1, "", "cert", "client", "guest", "--max-ttl=1h", "--dir", dir)
	for _, args := range [][]string{{"user", "add", "root:secret"}, {"user", "add", "app:secret"}, {"auth", "enable"}} {
		operator.await(t, n1, 0, "", args...)
	}
	before.await(t, n3, 1, "was revoked", "put", "a", "b")
	during.await(t, n3, 1, "was revoked", "put", "a", "b")
	app.await(t, n3, 0, "renewed", "cert", "renew")
	operator.await(t, n1, 0, "", "user", "delete", "app")
	operator.await(t, n3, 0, "", "user", "add", "app:other")
	app.await(t, n3, 1, "was revoked", "cert", "renew")

	upgrade(ms[1])
	ms[2].term()
	operator.await(t, n1, 0, "no renewal is valid after", "cert", "client", "p", "--proxy", "--max-ttl=1h", "--dir", dir)
	caller{}.await(t, n1, 0, "no renewal is valid after", "cert", "renew", "p", "--dir", dir)
	operator.await(t, n1, 0, `"ends"`, "cert", "list", "--output=json")
	operator.await(t, n1, 0, "of a proxy was revoked", "cert", "revoke", filepath.Join(dir, "p.crt"))
	caller{}.await(t, n1, 1, "was revoked", "cert", "renew", "p", "--dir", dir)
}
