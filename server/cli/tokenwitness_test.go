package cli

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestTokenWitnessWaitsForTheFounding(t *testing.T) {
	var polls atomic.Int32
	e := serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/status" && polls.Add(1) < 3:
			fmt.Fprint(w, `{"cluster":"c"}`)
		case r.URL.Path == "/v1/status":
			fmt.Fprint(w, `{"cluster":"c","leader":"0000000000000001"}`)
		case polls.Load() < 3:
			http.Error(w, "no cluster", http.StatusServiceUnavailable)
		default:
			fmt.Fprint(w, `{"done":"added"}`)
		}
	})
	code, out, stderr := runMuster(nil, "token", "witness", "w", "w:2380", "--endpoint", e)
	if code != cmdline.ExitOK || !strings.Contains(out, "witness-") {
		t.Errorf("exit %d\n%s%s", code, out, stderr)
	}
}
