package clustercmd

import (
	"strings"
	"testing"
)

// The authority can sign for any name, so a browser that trusts it lets each member pose as any web site.
func TestCertClientKeepsTheAuthorityOutOfBrowsers(t *testing.T) {
	var out strings.Builder
	filesOf("ann", ".").printUsage(&out, "https://n1:2379")
	if strings.Contains(out.String(), "import") || !strings.Contains(out.String(), "any web site") {
		t.Error(out.String())
	}
}

// A certificate is usually issued on a member, and used elsewhere.
func TestCertClientPointsOutALoopbackAddress(t *testing.T) {
	for endpoint, want := range map[string]bool{"https://127.0.0.1:2379": true, "https://[::1]:2379": true, "https://n1:2379": false} {
		var out strings.Builder
		if filesOf("ann", ".").printUsage(&out, endpoint); strings.Contains(out.String(), "On another machine") != want {
			t.Errorf("%s: %s", endpoint, &out)
		}
	}
}
