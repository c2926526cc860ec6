package target

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/race"
	"github.com/musterhq/muster/internal/testkit/s3test"
)

func openFake(t *testing.T) (*s3test.Fake, *bucket) {
	f := s3test.StartFake(t)
	f.Setenv(t)
	return f, open(t, Config{Location: bucketURL + "/p"}).(*bucket)
}

// respond makes the server answer every request with a status and a body.
func respond(f *s3test.Fake, status int, body string) {
	f.Intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		io.Copy(io.Discard, r.Body)
		w.WriteHeader(status)
		io.WriteString(w, body)
	})
}

// allCalls returns the error of each method.
func allCalls(t *testing.T, b Target) []error {
	_, readErr := read(t, b, "f", 0)
	return []error{put(t, b, "f", []byte("x")), readErr, listError(t, b), b.Clean(t.Context(), "", 0), b.Delete(t.Context(), "f")}
}

func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestSmallFileTakesOneRequestAndLittleMemory(t *testing.T) {
	f, b := openFake(t)
	f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("Content-Md5") == "" || strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING") {
			t.Errorf("the request has no plain checksums: %v", r.Header)
		}
		next.ServeHTTP(w, r)
	})
	if n := allocated(func() { check(t, b.Put(t.Context(), "f", strings.NewReader("small"), 1<<40)) }); n > 1<<20 {
		t.Errorf("%d KiB were allocated", n>>10)
	}
	if got := f.Requests(); len(got) != 1 || got[0] != "PUT /backups/p/f" {
		t.Errorf("requests: %q", got)
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

func TestLargeFileTakesBoundedMemory(t *testing.T) {
	if race.Enabled {
		t.Skip("with the race detector, package bytes allocates each buffer twice")
	}
	f, b := openFake(t)
	var received atomic.Int64
	f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch {
		case r.URL.Query().Has("uploads"):
			next.ServeHTTP(w, r)
		case r.Method == http.MethodPut:
			n, _ := io.Copy(io.Discard, r.Body)
			received.Add(n)
			w.Header().Set("ETag", `"part"`)
		default:
			io.WriteString(w, "<CompleteMultipartUploadResult><Bucket>backups</Bucket></CompleteMultipartUploadResult>")
		}
	})
	const size = 100 << 20
	n := allocated(func() { check(t, b.Put(t.Context(), "f", io.LimitReader(zeros{}, size), 0)) })
	if n > 64<<20 || received.Load() != size {
		t.Errorf("%d MiB were allocated, and %d bytes received", n>>20, received.Load())
	}
}

func TestPartsRespectTheLimitsOfS3(t *testing.T) {
	for _, hint := range []int64{-1, 0, 5 << 30, 100 << 30, 1 << 40, math.MaxInt64} {
		if size := partSize(hint); size < 5<<20 || 10000*size < 4*min(hint, 1<<40) || hint < 16<<30 && size > 8<<20 {
			t.Errorf("hint %d: parts have %d MiB", hint, size>>20)
		}
	}
}

func TestEveryRequestIsRepeatedAfterAPassingFailure(t *testing.T) {
	depth.NoRace(t)
	data := random(usualPartSize + 1)
	refuse := func(status int, code string) s3test.Interceptor {
		return func(w http.ResponseWriter, r *http.Request, _ http.Handler) { s3test.Refuse(w, r, status, code) }
	}
	for name, fail := range map[string]s3test.Interceptor{
		"SlowDown":          refuse(http.StatusServiceUnavailable, "SlowDown"),
		"error inside 200":  refuse(http.StatusOK, "InternalError"),
		"429 of a proxy":    func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(429) },
		"broken connection": func(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			f, b := openFake(t)
			data := data
			if !depth.Full() && name != "error inside 200" {
				data = data[:1000] // no multipart upload
			}
			var failed sync.Map
			f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				download := r.Method == http.MethodGet && r.URL.RawQuery == ""
				if _, again := failed.LoadOrStore(r.Method+r.URL.String(), true); again || download && name == "error inside 200" {
					next.ServeHTTP(w, r)
				} else {
					fail(w, r, next)
				}
			})
			check(t, errors.Join(put(t, b, "large", data), put(t, b, "small", nil)))
			wantNames(t, b, "", "large", "small")
			wantContent(t, b, "large", 0, data)
			check(t, b.Delete(t.Context(), "small"))
			wantNames(t, b, "", "large")
		})
	}
}

func TestDamageInTransitIsNotStored(t *testing.T) {
	f, b := openFake(t)
	var requests atomic.Int32
	f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if requests.Add(1) == 1 {
			r.Body = io.NopCloser(strings.NewReader("evil"))
		}
		next.ServeHTTP(w, r)
	})
	check(t, put(t, b, "f", []byte("good")))
	wantContent(t, b, "f", 0, []byte("good"))
}

func TestThrottlingIsNotWaitedOutForLong(t *testing.T) {
	f, b := openFake(t)
	f.Throttle(1000)
	wantError(t, listError(t, b), "throttles", "SlowDown")
	if n := len(f.Requests()); n != maxAttempts {
		t.Errorf("%d requests", n)
	}
}

func TestFailedUploadIsAborted(t *testing.T) {
	for _, method := range []string{http.MethodPut, http.MethodPost} {
		f, b := openFake(t)
		f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if r.Method == method && r.URL.Query().Has("uploadId") {
				s3test.Refuse(w, r, http.StatusInsufficientStorage, "QuotaExceeded")
			} else {
				next.ServeHTTP(w, r)
			}
		})
		wantError(t, put(t, b, "f", make([]byte, usualPartSize+1)), "write f", "QuotaExceeded")
		if left := append(f.Uploads(), f.Keys("")...); len(left) > 0 {
			t.Errorf("%s fails: %q remain", method, left)
		}
	}
}

func TestCleanGoesByTheAgeOfAnUpload(t *testing.T) {
	f, b := openFake(t)
	f.BeginUpload("p/young")
	f.Configure(s3test.Settings{ClockSkew: -2 * time.Hour})
	f.BeginUpload("p/old+%")
	f.Configure(s3test.Settings{})
	check(t, b.Clean(t.Context(), "", time.Hour))
	if got := f.Uploads(); len(got) != 1 || got[0] != "p/young" {
		t.Errorf("%q remain", got)
	}
}

func TestHangingServer(t *testing.T) {
	f, b := openFake(t)
	f.Hang(true)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	start := time.Now()
	if _, err := b.List(ctx, ""); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) > b.timeout/2 {
		t.Errorf("got %v after %v", err, time.Since(start))
	}
	b.timeout = 20 * time.Millisecond
	for _, err := range allCalls(t, b) {
		wantError(t, err, "no response for 30ms")
	}
	f.Hang(false)
	b.timeout = time.Minute
	check(t, put(t, b, "f", nil))
}

// cutWriter calls cut after a number of bytes of the body, and then breaks the connection.
type cutWriter struct {
	http.ResponseWriter
	left int
	cut  func()
}

func (w *cutWriter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p[:min(len(p), w.left)])
	if w.left -= n; err == nil && n < len(p) {
		w.ResponseWriter.(http.Flusher).Flush()
		w.cut()
		panic(http.ErrAbortHandler)
	}
	return n, err
}

func TestDownloadResumes(t *testing.T) {
	f, b := openFake(t)
	data := random(100000)
	f.Write("p/f", data)
	cutAfter := func(n int, cut func(*http.Request)) {
		f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			next.ServeHTTP(&cutWriter{w, n, func() { cut(r) }}, r)
		})
	}
	cutAfter(10000, func(*http.Request) {})
	wantContent(t, b, "f", 5, data[5:])

	// Only the response that stalls gets a short timeout.
	cutAfter(60000, func(r *http.Request) { <-r.Context().Done() })
	stalling, err := b.Open(t.Context(), "f", 0)
	check(t, err)
	defer stalling.Close()
	stalling.(*resumingFile).body.(responseBody).dog.timeout = 20 * time.Millisecond
	f.Intercept(nil)
	if got, err := io.ReadAll(stalling); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("after a stall: got %d bytes, %v", len(got), err)
	}

	cutAfter(0, func(*http.Request) {})
	_, err = read(t, b, "f", 0)
	if wantError(t, err, "keeps breaking off"); errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("%v looks like a file that is too short", err)
	}

	cutAfter(60000, func(*http.Request) { f.Damage("p/f") })
	_, err = read(t, b, "f", 0)
	wantError(t, err, "replaced")

	f.Intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		http.ServeContent(w, httptest.NewRequest(http.MethodGet, "/", nil), "", time.Now(), bytes.NewReader(data))
	})
	_, err = read(t, b, "f", 5)
	wantError(t, err, "offset")
}

// Otherwise backups would count as missing, or as stored.
func TestOtherWebServerIsNotTakenForAnEmptyBucket(t *testing.T) {
	f, b := openFake(t)
	respond(f, http.StatusNotFound, "404 page not found")
	for _, err := range allCalls(t, b) {
		wantError(t, err, "not from an S3 server", "404")
	}
	respond(f, http.StatusOK, "<html><body>Log in</body></html>")
	wantError(t, listError(t, b), "not from an S3 server")
	wantError(t, put(t, b, "f", nil), "not from an S3 server")
}

func TestListingThatDoesNotEndIsAnError(t *testing.T) {
	f, b := openFake(t)
	const page = "<ListBucketResult><IsTruncated>true</IsTruncated>%s</ListBucketResult>"
	respond(f, http.StatusOK, fmt.Sprintf(page, "<NextContinuationToken>same</NextContinuationToken>"))
	wantError(t, listError(t, b), "does not advance")
	wantError(t, b.Clean(t.Context(), "", 0), "does not advance")
	respond(f, http.StatusOK, fmt.Sprintf(page, ""))
	wantError(t, listError(t, b), "continuation token")
	respond(f, http.StatusOK, "<ListBucketResult><Contents><Key>p/f</Key></Contents>")
	wantError(t, listError(t, b), "EOF")
}

func TestListSkipsFolderMarkers(t *testing.T) {
	f, b := openFake(t)
	for _, key := range []string{"p", "p/", "p/a/", "p/a/f", "p//x", "pp/f"} {
		f.Write(key, nil)
	}
	wantNames(t, b, "", "a/f")
}

func TestRefusalsNameTheirCause(t *testing.T) {
	f, b := openFake(t)
	f.RefuseWrites(true)
	wantError(t, put(t, b, "f", nil), "s3://backups/p", "write f", "read-only")
	wantNames(t, b, "")
	f.Configure(s3test.Settings{ClockSkew: time.Hour})
	wantError(t, listError(t, b), "clocks")
	f.Configure(s3test.Settings{SessionToken: "new"})
	wantError(t, listError(t, b), "session token")
	respond(f, http.StatusBadRequest, "<Error><Code>Odd</Code><Message>bad\nkey "+s3test.SecretKey+"</Message></Error>")
	wantError(t, listError(t, b), "Odd: bad key ***")
}

func TestServerCorrectsARegionThatIsNotConfigured(t *testing.T) {
	f, b := openFake(t)
	f.Configure(s3test.Settings{Region: "eu-north-1"})
	wantRequests := func(b Target, want int) {
		t.Helper()
		wantNames(t, b, "")
		if got := f.Requests(); len(got) != want {
			t.Errorf("got the requests %q, want %d", got, want)
		}
	}
	wantRequests(b, 2)
	wantRequests(b, 1)
	for _, variable := range []string{"AWS_DEFAULT_REGION", "AWS_REGION"} {
		t.Setenv("AWS_DEFAULT_REGION", "overridden")
		t.Setenv(variable, "eu-north-1")
		wantRequests(open(t, Config{Location: bucketURL}), 1)
	}
	wantError(t, listError(t, open(t, Config{Location: bucketURL, Region: "us-west-2"})), "region eu-north-1, not us-west-2")
}

func TestTLS(t *testing.T) {
	plain, secure := s3test.StartFake(t), s3test.StartFakeTLS(t)
	plain.Setenv(t)
	host := strings.TrimPrefix(secure.Endpoint, "https://")
	list := func(endpoint, caFile string) error {
		return listError(t, open(t, Config{Location: bucketURL, Endpoint: endpoint, CAFile: caFile}))
	}
	check(t, list(host, secure.CAFile))
	wantError(t, list(host, ""), "unknown authority", "AWS_CA_BUNDLE")
	wantError(t, list("http://"+host, ""), "expects https://")
	wantError(t, list(strings.TrimPrefix(plain.Endpoint, "http://"), ""), "begin the endpoint with http://")
	t.Setenv("AWS_CA_BUNDLE", secure.CAFile)
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	t.Setenv("AWS_ENDPOINT_URL", secure.Endpoint)
	check(t, list("", ""))

	for file, want := range map[string]string{"missing.pem": "missing.pem", "s3.go": "no certificate"} {
		_, err := Open(t.Context(), Config{Location: bucketURL, CAFile: file}, Options{})
		wantError(t, err, want)
	}
}

func TestConnectionIsHTTP1AndReused(t *testing.T) {
	s3test.StartFake(t).Setenv(t)
	var clients sync.Map
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if first, _ := clients.LoadOrStore("", r.RemoteAddr); r.ProtoMajor != 1 || first != r.RemoteAddr {
			t.Errorf("got %s from %s after a request from %s", r.Proto, r.RemoteAddr, first)
		}
		io.WriteString(w, "<ListBucketResult/>")
	}))
	server.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	writeText(t, ca, "\ufeff"+string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	b := open(t, Config{Location: bucketURL, Endpoint: server.URL, CAFile: ca})
	wantNames(t, b, "")
	wantNames(t, b, "")
}

func TestHostNames(t *testing.T) {
	s3test.StartFake(t).Setenv(t)
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	const dotted = "s3://our.backups"
	for c, want := range map[Config]string{
		{}:                       "backups.s3.us-east-1.amazonaws.com:443",
		{Region: "eu-central-1"}: "backups.s3.eu-central-1.amazonaws.com:443",
		{Region: "eu-central-1", PathStyle: BucketInPath}:  "s3.eu-central-1.amazonaws.com:443",
		{Region: "eu-central-1", Location: dotted}:         "s3.eu-central-1.amazonaws.com:443",
		{Endpoint: "s3.dualstack.eu-west-1.amazonaws.com"}: "backups.s3.dualstack.eu-west-1.amazonaws.com:443",
		{Endpoint: "s3-fips.us-gov-west-1.amazonaws.com"}:  "backups.s3-fips.us-gov-west-1.amazonaws.com:443",
		{Endpoint: "s3-1.us-east-1.elb.amazonaws.com"}:     "s3-1.us-east-1.elb.amazonaws.com:443",
		{Endpoint: "storage.googleapis.com"}:               "backups.storage.googleapis.com:443",

		// Regions that no table has.
		{Region: "eu-future-9"}:                    "backups.s3.eu-future-9.amazonaws.com:443",
		{Endpoint: "s3.eu-future-9.amazonaws.com"}: "backups.s3.eu-future-9.amazonaws.com:443",
		{Region: "cn-future-9"}:                    "backups.s3.cn-future-9.amazonaws.com.cn:443",
		{Region: "eusc-de-east-1"}:                 "backups.s3.eusc-de-east-1.amazonaws.eu:443",

		{Endpoint: "http://s3.example"}:                                            "s3.example:80",
		{Endpoint: "s3.example:9000", PathStyle: BucketInHost}:                     "backups.s3.example:9000",
		{Endpoint: "s3.example", PathStyle: BucketInHost, Location: dotted}:        "s3.example:443",
		{Endpoint: "http://s3.example", PathStyle: BucketInHost, Location: dotted}: "our.backups.s3.example:80",
		{Endpoint: "http://192.0.2.1:9000", PathStyle: BucketInHost}:               "192.0.2.1:9000",
		{Endpoint: "http://[2001:db8::1]:9000", PathStyle: BucketInHost}:           "[2001:db8::1]:9000",
	} {
		c.Location = cmp.Or(c.Location, bucketURL)
		wantError(t, dialError(t, c), "dialled "+want)
	}
}

// dialError returns an error that names the address of c's requests. Nothing is resolved or dialled.
func dialError(t *testing.T, c Config) error {
	b := open(t, c).(*bucket)
	b.transport.Proxy = nil
	b.transport.DialContext = func(_ context.Context, _, address string) (net.Conn, error) {
		return nil, &net.DNSError{Err: "dialled " + address, IsTimeout: true}
	}
	return listError(t, b)
}

// openAs opens a bucket whose connections all go to f, whatever the host name is.
func openAs(t *testing.T, f *s3test.Fake, c Config) *bucket {
	f.Setenv(t)
	c.Location = bucketURL
	b := open(t, c).(*bucket)
	b.transport.Proxy = nil
	b.transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, strings.TrimPrefix(f.Endpoint, "http://"))
	}
	return b
}

func TestProviderWithoutPathStyle(t *testing.T) {
	f := s3test.StartFake(t)
	f.Configure(s3test.Settings{Region: "zone_1.north"})
	f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Host != "backups.s3.example" {
			s3test.Refuse(w, r, http.StatusForbidden, "PathStyleDomainForbidden")
			return
		}
		next.ServeHTTP(w, r)
	})
	b := openAs(t, f, Config{Endpoint: "http://s3.example:80", Region: "zone_1.north", PathStyle: BucketInHost})
	if warnings, err := exerciseOf(t, b); warnings != nil || err != nil {
		t.Errorf("got %q, %v", warnings, err)
	}
}

func TestListOfBucketsIsNotTakenForAnEmptyBucket(t *testing.T) {
	f, b := openFake(t)
	respond(f, http.StatusOK, "<ListAllMyBucketsResult><Buckets/></ListAllMyBucketsResult>")
	wantError(t, listError(t, b), "use the path style")
}

func TestLargeUploadToGoogleHasPartsThatAreRepeated(t *testing.T) {
	f := s3test.StartFake(t)
	var failed atomic.Bool
	f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Add("Accept-Encoding", "gzip(gfe)"); r.ContentLength > usualPartSize || r.URL.Query().Has("x-id") ||
			strings.Contains(r.Header.Get("Authorization"), "accept-encoding") || r.Header.Get("X-Amz-Checksum-Crc32") != "" {
			s3test.Refuse(w, r, http.StatusBadRequest, "InvalidArgument")
		} else if r.URL.Query().Get("partNumber") == "2" && !failed.Swap(true) {
			s3test.Refuse(w, r, http.StatusServiceUnavailable, "ServiceUnavailable")
		} else {
			next.ServeHTTP(w, r)
		}
	})
	b, data := openAs(t, f, Config{Endpoint: "http://storage.googleapis.com"}), random(2*usualPartSize)
	check(t, put(t, b, "f", data))
	if wantContent(t, b, "f", 0, data); !failed.Load() {
		t.Error("the upload had no second part")
	}
}

func TestRefusalMeansMissingOnlyIfAListingAgrees(t *testing.T) {
	f, b := openFake(t)
	f.Configure(s3test.Settings{PageSize: 1, EmptyPages: true})
	for _, key := range []string{"p/a/there", "p/a/missing-2", "p/a/missing/f"} {
		f.Write(key, nil)
	}
	var listing atomic.Int32 // the status of a listing that fails
	f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch status := int(listing.Load()); {
		case !r.URL.Query().Has("list-type") || status == http.StatusForbidden:
			s3test.Refuse(w, r, http.StatusForbidden, "AccessDenied")
		case status != 0:
			s3test.Refuse(w, r, status, "InternalError")
		default:
			next.ServeHTTP(w, r)
		}
	})
	for _, tt := range []struct {
		name    string
		listing int32
		want    error
	}{
		{"a/missing", 0, fs.ErrNotExist},
		{"a/there", 0, fs.ErrPermission},
		{"a/missing", http.StatusForbidden, fs.ErrPermission},
		{"a/missing", http.StatusInternalServerError, ErrUnavailable},
	} {
		listing.Store(tt.listing)
		missing := tt.want == fs.ErrNotExist
		if _, err := read(t, b, tt.name, 0); !errors.Is(err, tt.want) || errors.Is(err, fs.ErrNotExist) != missing {
			t.Errorf("%+v: read: %v", tt, err)
		}
		if err := b.Delete(t.Context(), tt.name); (err == nil) != missing {
			t.Errorf("%+v: delete: %v", tt, err)
		}
	}
}
