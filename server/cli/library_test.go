package cli

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestCommandsAgainstAProgramThatEmbedsTheLibrary(t *testing.T) {
	routes := map[string]*admin.Routes{}
	c := mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) { routes[name] = admin.Attach(cfg) }})
	c.Start()
	c.Ready(t.Context())
	mux := http.NewServeMux()
	mux.Handle("/v1/", routes["n1"].ReadOnly(c.Member("n1").Node))
	for name, r := range routes {
		mux.Handle("/"+name+"/v1/", http.StripPrefix("/"+name, r.ReadWrite(c.Member(name).Node)))
	}
	const noServer = "embeds only the library"
	for _, http2 := range []bool{false, true} { // with HTTP/2, gRPC can connect
		web := httptest.NewUnstartedServer(mux)
		web.Config.Protocols = &http.Protocols{}
		web.Config.Protocols.SetHTTP1(true)
		web.Config.Protocols.SetUnencryptedHTTP2(http2)
		web.Start()
		defer web.Close()
		for _, x := range []struct {
			command string
			code    cmdline.ExitCode
			want    string
		}{
			{"status", cmdline.ExitOK, mustertest.Addr("n3")},
			{"members -o json", cmdline.ExitOK, `"name": "n2"`},
			{"why", cmdline.ExitOK, "n1 at "},
			{"why --route-prefix n2/", cmdline.ExitOK, "n2 at "},
			{"why --route-prefix http://a/b", cmdline.ExitUsage, "want only a path"},
			{"policy set dead-after=7m", cmdline.ExitFailed, "read-only"},
			{"policy set dead-after=7m --route-prefix /n3", cmdline.ExitOK, "dead-after"},
			{"get k", cmdline.ExitFailed, noServer},
			{"put k v", cmdline.ExitFailed, noServer},
			{"del k --route-prefix /n2", cmdline.ExitFailed, noServer},
			{"snapshot save " + filepath.Join(t.TempDir(), "file"), cmdline.ExitFailed, "routes.Snapshot(node)"},
			{"migrate status", cmdline.ExitFailed, noServer},
			{"version", cmdline.ExitFailed, noServer},
		} {
			code, stdout, stderr := runMuster(nil, append(strings.Fields(x.command), "--endpoint", web.URL, "--timeout", "30s")...)
			if code != x.code || !strings.Contains(stdout+stderr, x.want) {
				t.Errorf("%s (HTTP/2: %t): exit %d, want %d and %q\n%s%s", x.command, http2, code, x.code, x.want, stdout, stderr)
			}
		}
	}
}
