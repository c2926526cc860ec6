package clustercmd

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"
)

func TestOnlyTheFirstBrowserGetsTheSession(t *testing.T) {
	sent := false
	p := newProxy(func(r *http.Request) (*http.Response, error) {
		if sent = true; r.Header.Get("Cookie") != "" || strings.Contains(r.URL.Path, "session-") {
			t.Errorf("the member gets a secret of the session: %v", r)
		}
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
	}, time.Second, time.Now().Add(time.Hour))
	want := func(code int, method, url string, headers ...string) http.Header {
		t.Helper()
		r, w := httptest.NewRequest(method, url, nil), httptest.NewRecorder()
		for _, h := range headers {
			name, value, _ := strings.Cut(h, ": ")
			r.Header.Set(name, value)
		}
		sent = false
		if p.ServeHTTP(w, r); w.Code != code || sent != (code == http.StatusOK) {
			t.Errorf("%s %s %q: status %d, forwarded: %t; want %d", method, url, headers, w.Code, sent, code)
		}
		return w.Header()
	}
	const origin = "http://127.0.0.1:8379"
	link, base, cookie := origin+"/console?code=", origin+p.path, "Cookie: "+cookieName+"="+p.cookie
	want(410, "GET", link)
	want(410, "GET", link+p.printedCode, "Sec-Purpose: prefetch")
	if runtime.GOOS == "linux" {
		want(410, "GET", link+p.browserCode) // no socket of this user has sent it
	}
	if set := want(303, "GET", link+p.printedCode).Get("Set-Cookie"); !strings.Contains(set, "Path="+p.path+"; HttpOnly") {
		t.Errorf("other ports would get the cookie: %s", set)
	}
	want(410, "GET", link+p.printedCode)
	want(200, "GET", base+"/console", cookie)
	want(200, "POST", "http://localhost:1"+p.path+"/console/api/write", cookie, "Origin: http://localhost:1")
	want(410, "GET", base+"/console")
	want(410, "GET", base+"/console", cookie+"x")
	want(410, "GET", origin+"/console", cookie)
	want(403, "GET", "http://site.example:8379"+p.path+"/console", cookie)
	want(403, "POST", base+"/console/api/write", cookie, "Origin: http://127.0.0.1:1")
	for _, path := range []string{"/v1/trust", "/v3/kv/put", "/v1/backup/file", "/console/../v1/trust", "/console/..%2fmetrics"} {
		want(404, "GET", base+path, cookie)
		want(404, "POST", base+path, cookie)
	}
	want(404, "POST", base+"/v1/backup", cookie)
	p.end = time.Now().Add(-time.Second)
	want(410, "GET", base+"/console", cookie)
}

func TestOwnerOfTheSocketIsFound(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux lists the owners")
	}
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if own, other := isFromUser(r, os.Getuid()), isFromUser(r, os.Getuid()+1); !own || other {
			t.Errorf("from this user: %t, from another: %t", own, other)
		}
	}))
	defer s.Close()
	resp, err := s.Client().Get(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
}

func TestAllRequestsOfThePageAreForwarded(t *testing.T) {
	files, _ := filepath.Glob("../../../internal/clientport/console/page/*")
	if len(files) == 0 {
		t.Fatal("the page has moved")
	}
	for _, file := range files {
		text, _ := os.ReadFile(file)
		paths := regexp.MustCompile(`\bv1/[\w/-]+`).FindAllString(string(text), -1)
		for _, path := range append(paths, "console/"+filepath.Base(file)) {
			if !forwarded.MatchString("GET /" + path) {
				t.Errorf("%s needs /%s", file, path)
			}
		}
	}
}
