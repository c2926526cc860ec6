package server

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
)

func TestClientsThatRetireWouldLockOut(t *testing.T) {
	now := time.Now()
	ago := func(seconds int) time.Time { return now.Add(-time.Duration(seconds) * time.Second) }
	family := strings.Repeat("4A", 12)
	renewal := func(family, host string, opened int) reportedUse {
		return reportedUse{Serial: family + strings.Repeat("02", 8), Host: host, Opened: ago(opened), Open: true}
	}
	asked := reportedUse{Opened: ago(900), Asked: ago(300), Closed: ago(299)}
	stale := reportedUse{Opened: ago(20), Closed: ago(10), Stale: true}
	for name, c := range map[string]struct {
		old, other reportedUse
		lockedOut  bool
	}{
		"connected":                        {reportedUse{Open: true}, renewal(family, "a", 0), true},
		"gone before the renewal":          {reportedUse{Opened: ago(20), Closed: ago(10)}, reportedUse{}, false},
		"asked, and has not returned":      {asked, renewal(family, "a", 400), true},
		"asked, and another has connected": {asked, renewal(strings.Repeat("4B", 12), "a", 1), true},
		"asked, and returned elsewhere":    {asked, renewal(family, "b", 299), false},
		"connects for each request":        {stale, renewal(family, "b", 1), true},
		"restarted with the renewal":       {stale, renewal(family, "a", 1), false},
		"stopped long ago":                 {reportedUse{Opened: ago(300), Closed: ago(200), Stale: true}, reportedUse{}, false},
	} {
		c.old.Old, c.old.Serial, c.old.Host = true, family+strings.Repeat("01", 8), "a"
		if got := lockedOut([]reportedUse{c.old, c.other}, now); c.lockedOut != (len(got) > 0) {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestCertificateInUseIsReportedBeforeItExpires(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := withToken(t, nil)
		m.enableAuth()
		m.certified("unused", 8*time.Second)
		ann, root := m.httpClient(m.certified("ann", 8*time.Second)), m.httpClient(m.certified("root", time.Hour))
		expect := func(c *http.Client, path, want string) string {
			t.Helper()
			body := m.expect(http.StatusOK, c, "GET "+path)
			if !strings.Contains(body, want) {
				t.Errorf("%s lacks %q", path, want)
			}
			return body
		}
		expect(ann, "/metrics", "\nmuster_client_certificates_expiring 0\n")
		time.Sleep(6100 * time.Millisecond)
		expect(root, "/metrics", "\nmuster_client_certificates_expiring 1\n")
		expect(root, "/v1/why", `as user \"ann\"`)
		if why := expect(ann, "/v1/why", "client_certificate_expiring"); strings.Contains(why, "as user") {
			t.Errorf("a user without the role root sees names: %s", why)
		}
	})
}
