package s3test

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// Fake is an S3 server in this process, with its objects in memory. It implements the requests that
// backups use, with the bucket in the path or in the host name. Like S3, it checks signatures,
// checksums and the sizes of parts. Its faults don't affect the methods of [Server]. It is safe
// for concurrent use.
type Fake struct {
	*Server
	CAFile string // the authority of the server's certificate, if it uses TLS

	addr string
	tls  *tls.Config

	mu        sync.Mutex
	server    *http.Server  // nil while stopped
	served    chan struct{} // closed when server has returned
	objects   map[string]*object
	uploads   map[string]*upload // by ID
	lastID    int
	requests  []string
	settings  Settings
	throttled int
	hanging   chan struct{} // closed when the server stops hanging; nil if it doesn't hang
	readOnly  bool
	intercept Interceptor
}

// Settings changes the behaviour of a [Fake]. The zero value is the default.
type Settings struct {
	Region       string        // default: Region
	SecretKey    string        // default: SecretKey
	SessionToken string        // required in each request, if not empty
	ClockSkew    time.Duration // added to the server's clock
	PageSize     int           // entries on a page of a listing; default: 1000
	EmptyPages   bool          // an empty page comes before each page of objects
}

// An Interceptor handles a request in place of a [Fake]. It may pass the request on to next.
type Interceptor func(w http.ResponseWriter, r *http.Request, next http.Handler)

// StartFake starts a fake server without TLS.
func StartFake(t testing.TB) *Fake {
	t.Helper()
	return startFake(t, "http", &Fake{})
}

// StartFakeTLS starts a fake server whose certificate is from a private authority.
func StartFakeTLS(t testing.TB) *Fake {
	t.Helper()
	authority := testcert.New(t, "S3 authority")
	pair := authority.Issue("s3", -time.Hour, 24*time.Hour)
	certificate, err := tls.LoadX509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS12}
	return startFake(t, "https", &Fake{CAFile: authority.File, tls: config})
}

func startFake(t testing.TB, scheme string, f *Fake) *Fake {
	t.Helper()
	f.addr = loopback.Addrs(t, 1)[0]
	f.objects, f.uploads = map[string]*object{}, map[string]*upload{}
	transport := &http.Transport{DisableKeepAlives: true}
	f.Server = &Server{scheme + "://" + f.addr, t, &http.Client{Transport: transport}, f.listen, f.close}
	if f.tls != nil {
		pem, err := os.ReadFile(f.CAFile)
		f.check(err)
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
		transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem)
	}
	f.Start()
	t.Cleanup(f.Stop)
	return f
}

func (f *Fake) listen() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.server != nil {
		return
	}
	l, err := net.Listen("tcp", f.addr)
	f.check(err)
	if f.tls != nil {
		l = tls.NewListener(l, f.tls)
	}
	server := &http.Server{Handler: http.HandlerFunc(f.serve)}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(l)
	}()
	f.server, f.served = server, done
}

func (f *Fake) close() {
	f.mu.Lock()
	server, served := f.server, f.served
	f.server = nil
	f.mu.Unlock()
	if server != nil {
		_ = server.Close()
		<-served // the port is free only now
	}
	f.Hang(false)
}

func (f *Fake) locked(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

// Configure replaces the settings.
func (f *Fake) Configure(s Settings) { f.locked(func() { f.settings = s }) }

// Throttle answers the next n requests with 503 SlowDown.
func (f *Fake) Throttle(n int) { f.locked(func() { f.throttled = n }) }

// RefuseWrites sets whether all requests that would change something get 403 AccessDenied.
func (f *Fake) RefuseWrites(on bool) { f.locked(func() { f.readOnly = on }) }

// Intercept passes all later requests to i. A nil i removes the interceptor.
func (f *Fake) Intercept(i Interceptor) { f.locked(func() { f.intercept = i }) }

// Hang sets whether the server accepts requests without reading or answering them. Hang(false) and Stop break the
// connections of the hanging requests.
func (f *Fake) Hang(on bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if on && f.hanging == nil {
		f.hanging = make(chan struct{})
	} else if !on && f.hanging != nil {
		close(f.hanging)
		f.hanging = nil
	}
}

// Rot flips a bit in the middle of an object and keeps its ETag, so that only reading finds the damage.
func (f *Fake) Rot(key string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	o := f.objects[key]
	if o == nil || len(o.data) == 0 {
		f.t.Fatalf("the object %s is missing or empty", key)
	}
	data := slices.Clone(o.data)
	data[len(data)/2] ^= 1
	f.objects[key] = &object{data, o.etag, o.modified}
}

// Requests returns the method and the URL of each request since the previous call, such as "PUT /backups/a".
func (f *Fake) Requests() (requests []string) {
	f.locked(func() { requests, f.requests = f.requests, nil })
	return requests
}

// serve handles a request, with the faults that the test has configured.
func (f *Fake) serve(w http.ResponseWriter, r *http.Request) {
	if r.UserAgent() == ownAgent {
		f.handle(w, r)
		return
	}
	f.mu.Lock()
	f.requests = append(f.requests, r.Method+" "+r.URL.RequestURI())
	hanging, throttled, readOnly, intercept, settings := f.hanging, f.throttled > 0, f.readOnly, f.intercept, f.settings
	f.throttled = max(0, f.throttled-1)
	f.mu.Unlock()
	next := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if failure := authenticate(r, settings); failure != nil {
			failure.refuse(w, r)
			return
		}
		f.handle(w, r)
	})
	switch {
	case hanging != nil:
		<-hanging
		panic(http.ErrAbortHandler)
	case throttled:
		Refuse(w, r, http.StatusServiceUnavailable, "SlowDown")
	case readOnly && r.Method != http.MethodGet:
		Refuse(w, r, http.StatusForbidden, "AccessDenied")
	case intercept != nil:
		intercept(w, r, next)
	default:
		next(w, r)
	}
}

var authorizationPattern = regexp.MustCompile(
	`^AWS4-HMAC-SHA256 Credential=([^/]+)/(\d+/([^/]+)/s3/aws4_request), ?SignedHeaders=([^,]+), ?Signature=(\w+)$`)

func authenticate(r *http.Request, s Settings) *failure {
	m := authorizationPattern.FindStringSubmatch(r.Header.Get("Authorization"))
	if m == nil {
		return fail(http.StatusForbidden, "AccessDenied")
	}
	key, scope, region, headers, got := m[1], m[2], m[3], m[4], m[5]
	date, _ := time.Parse(dateLayout, r.Header.Get(dateHeader))
	switch {
	case key != AccessKey:
		return fail(http.StatusForbidden, "InvalidAccessKeyId")
	case region != cmp.Or(s.Region, Region):
		e := fail(http.StatusBadRequest, "AuthorizationHeaderMalformed")
		e.Region = cmp.Or(s.Region, Region)
		return e
	case time.Now().Add(s.ClockSkew).Sub(date).Abs() > 15*time.Minute:
		return fail(http.StatusForbidden, "RequestTimeTooSkewed")
	case r.Header.Get("X-Amz-Security-Token") != s.SessionToken:
		return fail(http.StatusBadRequest, "ExpiredToken")
	case got != signature(r, cmp.Or(s.SecretKey, SecretKey), scope, headers):
		return fail(http.StatusForbidden, "SignatureDoesNotMatch")
	}
	return nil
}

// failure is an error response of S3.
type failure struct {
	XMLName xml.Name `xml:"Error"`
	Code    string
	Message string
	Region  string `xml:",omitempty"`
	status  int
}

func fail(status int, code string) *failure {
	return &failure{Code: code, Message: http.StatusText(status), status: status}
}

func (e *failure) refuse(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // otherwise the client may see only a broken connection
	writeXML(w, e.status, e)
}

// Refuse answers a request with an error of S3, for an [Interceptor].
func Refuse(w http.ResponseWriter, r *http.Request, status int, code string) {
	fail(status, code).refuse(w, r)
}

func writeXML(w http.ResponseWriter, status int, document any) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, xml.Header)
	_ = xml.NewEncoder(w).Encode(document)
}
