package cli

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// An older server would ignore the settings that it doesn't know, so it must not get the request at all.
func TestCommandsRefuseAServerBeforeTheBaseline(t *testing.T) {
	for _, tt := range []struct {
		version string // the response to GET /version
		refused string // the release that the refusal names
	}{
		{`{"etcdserver":"3.7.3","muster":"0.1.0"}`, "0.1.0"},
		{`{"etcdserver":"3.7.3","muster":"0.5.0"}`, "0.5.0"},
		{`{"etcdserver":"3.7.3","muster":"0.6.0"}`, ""},
		{`{"etcdserver":"3.7.5","muster":"0.10.0-rc.1"}`, ""},
		{`the page of a program that embeds the library`, ""},
	} {
		var requests atomic.Int32
		endpoint := serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/version" {
				fmt.Fprint(w, tt.version)
				return
			}
			requests.Add(1)
			fmt.Fprint(w, `{"done":"done"}`)
		})
		if tt.refused == "" {
			if code, _, stderr := runMuster(nil, "transfer", "--endpoint", endpoint); code != cmdline.ExitOK {
				t.Errorf("%s: exit %d: %s", tt.version, code, stderr)
			}
			continue
		}
		for _, command := range []string{"status", "transfer", "top", "backup set --to /backups", "cert rotate", "recover quorum"} {
			code, _, stderr := runMuster(nil, strings.Fields(command+" --endpoint "+endpoint)...)
			if code != cmdline.ExitFailed || !strings.Contains(stderr, "runs muster "+tt.refused+", and this command needs 0.6.0 or later") ||
				!strings.Contains(stderr, "command of release "+tt.refused) || requests.Load() > 0 {
				t.Errorf("%s with %s: exit %d after %d requests: %s", command, tt.refused, code, requests.Load(), stderr)
			}
		}
		if _, out, _ := runMuster(nil, "version", "--endpoint", endpoint); !strings.Contains(out, "muster "+tt.refused) {
			t.Errorf("the version of %s is shown as %q", tt.refused, out)
		}
	}
}
