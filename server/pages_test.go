package server

import (
	"net/http"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/bubble"
)

func TestWebPagesGetNothingByDefault(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, func(c *Config) { c.HTTP.Profiles = true })
		client := newHTTPClient(t, nil)
		expect := func(want int, request, host string, header ...string) {
			t.Helper()
			method, path, _ := strings.Cut(request, " ")
			req, err := http.NewRequest(method, "http://"+s.ClientAddr()+path, strings.NewReader(`{"key":"YQ=="}`))
			if err != nil {
				t.Fatal(err)
			}
			for req.Host = host; len(header) > 0; header = header[2:] {
				req.Header.Set(header[0], header[1])
			}
			resp, err := client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != want || resp.Header.Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("%s to %q with %v: status %d with %v, want %d", request, host, req.Header, resp.StatusCode, resp.Header, want)
			}
		}
		const other = "other.example:2379"
		for _, request := range []string{
			"POST /v3/kv/range", "POST /v3/kv/deleterange", "POST /v3beta/kv/range", "POST /v3/maintenance/snapshot", "GET /v3/watch",
			"POST /v1/leave", "GET /v1/status", "POST /console/api/list", "GET /debug/pprof/heap", "GET /metrics",
		} {
			expect(http.StatusForbidden, request, "", "Origin", "http://"+other)
			expect(http.StatusMisdirectedRequest, request, other, "Origin", "http://"+other)
		}
		// After DNS rebinding, a page's GET has no Origin, and the page may have replaced some other headers.
		for _, request := range []string{"GET /v1/du", "GET /v1/top", "GET /v1/quotas", "GET /v1/backup/files", "GET /v1/backup/file?name=a"} {
			expect(http.StatusMisdirectedRequest, request, other, "User-Agent", "Mozilla/5.0")
			expect(http.StatusMisdirectedRequest, request, other, "User-Agent", "curl/8", "Accept-Language", "")
			expect(http.StatusMisdirectedRequest, request, other, "User-Agent", "curl/8", "Accept-Encoding", "gzip, deflate")
			expect(http.StatusMisdirectedRequest, request, other, "User-Agent", "curl/8", "Accept-Encoding", "identity", "Range", "bytes=0-")
		}

		// Other programs may use any name: those in Go, Python and Node.js.
		expect(http.StatusOK, "GET /v1/du", other)
		for _, request := range []string{"POST /v3/kv/range", "GET /v1/status", "GET /metrics", "GET /readyz"} {
			expect(http.StatusOK, request, other)
			expect(http.StatusOK, request, other, "Accept-Encoding", "gzip, deflate")
			expect(http.StatusOK, request, other, "Accept-Encoding", "gzip, deflate", "Accept-Language", "*", "Sec-Fetch-Mode", "cors")
		}
		for _, own := range []string{"localhost:2379", "192.0.2.1:2379"} {
			expect(http.StatusOK, "GET /console", own, "User-Agent", "Mozilla/5.0")
			expect(http.StatusOK, "POST /v3/kv/range", own, "Origin", "http://"+own)
		}
	})
}
