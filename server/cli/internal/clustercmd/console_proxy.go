package clustercmd

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/server/internal/clientport/console"
)

const (
	cookieName   = "muster-console"
	maxBodyBytes = 64 << 20
)

// forwarded matches the requests that the web console sends. Only these get the command's credentials, so a browser
// session can't obtain a certificate or a cluster token that outlives the session.
var forwarded = regexp.MustCompile(
	`^(GET /console(/[\w-]+\.\w+)?|(GET|POST) /console/api/[\w-]+|GET /v1/(backup|disk|du|events|quotas|top))$`)

// proxy serves the web console to one browser. The first browser to present an access code gets a cookie and is
// redirected to a random path.
//
// Later requests need both, because neither is safe alone. The path is visible in the address bar and history, and a
// cookie not scoped to a secret path would be sent to every port on 127.0.0.1.
type proxy struct {
	send    func(*http.Request) (*http.Response, error)
	timeout time.Duration
	end     time.Time

	printedCode  string
	browserCode  string // other users can see it in the browser's command line
	path, cookie string
	opened       atomic.Bool
}

func newProxy(send func(*http.Request) (*http.Response, error), timeout time.Duration, end time.Time) *proxy {
	return &proxy{
		send: send, timeout: timeout, end: end.Round(0), // the monotonic clock stops while the machine sleeps
		printedCode: rand.Text(), browserCode: rand.Text(), path: "/session-" + rand.Text(), cookie: rand.Text(),
	}
}

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

// ServeHTTP implements http.Handler.
func (p *proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	host := (&url.URL{Host: r.Host}).Hostname() // a tunnel may change the port
	path, inSession := strings.CutPrefix(r.URL.EscapedPath(), p.path)
	cookie, err := r.Cookie(cookieName)
	switch {
	case !address.IsLoopback(host), new(http.CrossOriginProtection).Check(r) != nil:
		http.Error(w, "This request comes from another web site.", http.StatusForbidden)
	case time.Now().After(p.end):
		console.Refuse(w, http.StatusGone, "The session has ended.")
	case p.hasCode(r) && p.opened.CompareAndSwap(false, true):
		http.SetCookie(w, &http.Cookie{Name: cookieName, Value: p.cookie, Path: p.path, HttpOnly: true, SameSite: http.SameSiteLaxMode})
		http.Redirect(w, r, p.path+"/console", http.StatusSeeOther)
	case err != nil || !equal(cookie.Value, p.cookie) || !inSession:
		console.Refuse(w, http.StatusGone, "This link was already used, or is for another session, user or browser.")
	case !forwarded.MatchString(r.Method + " " + path):
		http.NotFound(w, r)
	default:
		if err := p.forward(w, r, path); err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
		}
	}
}

// hasCode reports whether r has a valid access code and is not a prefetch, whose response the browser may discard.
func (p *proxy) hasCode(r *http.Request) bool {
	code := r.URL.Query().Get("code")
	return r.Method == http.MethodGet && r.Header.Get("Sec-Purpose") == "" &&
		(equal(code, p.printedCode) || equal(code, p.browserCode) && (runtime.GOOS != "linux" || isFromUser(r, os.Getuid())))
}

// isFromUser reports whether Linux lists uid as the owner of the socket that has sent r.
func isFromUser(r *http.Request, uid int) bool {
	format := func(addr any) string {
		a, _ := netip.ParseAddrPort(fmt.Sprint(addr))
		ip := a.Addr().As16()
		return fmt.Sprintf("%08X:%04X", binary.NativeEndian.Uint32(ip[12:]), a.Port())
	}
	from, to := format(r.RemoteAddr), format(r.Context().Value(http.LocalAddrContextKey))
	sockets, _ := os.ReadFile("/proc/net/tcp") // without the list, the result is false
	const established = "01"
	return regexp.MustCompile(fmt.Sprintf(` %s %s %s( +\S+){3} +%d `, from, to, established, uid)).Match(sockets)
}

// forward sends r to a member, and copies the response. If it returns an error, it has written nothing.
func (p *proxy) forward(w http.ResponseWriter, r *http.Request, path string) error {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBodyBytes))
	if err != nil {
		return err
	}
	ctx := r.Context()
	if r.Method == http.MethodGet && path != "/v1/du" { // a timeout makes the next request leave a member that hangs
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, p.timeout)
		defer cancel()
	}
	resp, err := p.request(ctx, r.Method, path+"?"+r.URL.RawQuery, r.Header.Get("Authorization"), body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	_, _ = io.Copy(w, resp.Body) // it fails when the browser has disconnected
	return nil
}

// request sends a request to a member. loginToken is empty unless a user has signed in to the web console.
func (p *proxy) request(ctx context.Context, method, uri, loginToken string, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, uri, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("X-Requested-With", "console")
	if loginToken != "" {
		req.Header.Set("Authorization", loginToken)
	}
	return p.send(req)
}
