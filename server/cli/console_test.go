package cli

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestConsoleKeepsItsUserLoggedIn(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		e := servingAlone(t)
		guard(t, e)
		code, _, stderr := runCommand(t, nil, "console", "--endpoint", e, "--user", "ann:wrong")
		if code != cmdline.ExitFailed || !strings.Contains(stderr, "authentication failed") {
			t.Errorf("with a wrong password: exit %d, %s", code, stderr)
		}
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		c := client.New(flags, bubble.Network(t))
		if err := c.Complete(flags, map[string]string{"MUSTER_ENDPOINT": e, "MUSTER_USER": "ann:ann"}, nil, io.Discard); err != nil {
			t.Fatal(err)
		}
		ctx := t.Context()
		send, closeIdle := c.Forwarder() //nolint:bodyclose // send is a function, not a response
		defer closeIdle()
		for _, pause := range []time.Duration{0, 6 * time.Minute} { // the login token expires
			time.Sleep(pause)
			req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "/console/api/session", strings.NewReader("{}"))
			resp, err := send(req)
			if err != nil {
				t.Fatal(err)
			}
			if body, _ := io.ReadAll(resp.Body); !strings.Contains(string(body), `"user":"ann"`) {
				t.Errorf("after %v: %s", pause, body)
			}
			resp.Body.Close()
		}
	})
}
