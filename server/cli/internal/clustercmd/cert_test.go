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
