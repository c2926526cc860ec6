package cli

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/service/top"
)

func TestTop(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		e := servingAlone(t)
		guard(t, e)
		for _, c := range []struct {
			line string
			code cmdline.ExitCode
			want string
		}{
			{"put a/\x1b\xff 1 --user root:root", cmdline.ExitOK, "written"},
			{"top --user root:root", cmdline.ExitOK, `a/\x1b\xff  by root`},
			{"top b/ -o json --user root:root", cmdline.ExitOK, `"keys": []`},
			{"top --user ann:ann", cmdline.ExitFailed, "only root"},
			{"top --sort size", cmdline.ExitUsage, "want one of bytes"},
		} {
			code, out, stderr := runCommand(t, []string{"MUSTER_ENDPOINT=" + e}, strings.Fields(c.line)...)
			if code != c.code || !strings.Contains(out+stderr, c.want) {
				t.Errorf("%q: exit %d, %s%s; want %d, %q", c.line, code, out, stderr, c.code, c.want)
			}
		}
	})
}

// Checking a password at each refresh of `muster top` would take several percent of a processor.
func TestPollerSendsThePasswordOnce(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		e := servingAlone(t)
		guard(t, e)
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		c := client.New(flags, bubble.Network(t))
		if err := c.Complete(flags, map[string]string{"MUSTER_ENDPOINT": e, "MUSTER_USER": "root:root"}, nil, io.Discard); err != nil {
			t.Fatal(err)
		}
		poller, passwords := c.Poller(), 0
		send := poller.Do
		poller.Do = func(req *http.Request) (*http.Response, error) {
			if _, _, ok := req.BasicAuth(); ok {
				passwords++
			}
			return send(req)
		}
		ctx := t.Context()
		for range 3 {
			if _, err := top.Get(ctx, poller, top.Query{Sort: top.ByLoad, Limit: 1}); err != nil {
				t.Fatal(err)
			}
		}
		if passwords != 1 {
			t.Errorf("the password was sent %d times", passwords)
		}
	})
}
