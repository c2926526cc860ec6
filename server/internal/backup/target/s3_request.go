package target

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	// dialTimeout leaves the resolver time to ask a second name server, which it does after five seconds.
	dialTimeout = 6 * time.Second
	// maxAttempts is the maximum number of times that a request is sent. The retries span about three seconds.
	maxAttempts = 6
	// joinBytes gives S3 more time to complete a large multipart upload: one extra timeout per joinBytes uploaded.
	joinBytes = 128 << 20
	// maxDocument limits the size of S3 responses other than file contents. It must fit a listing page: up to 1000 keys
	// of 1024 bytes each, or three times that once escaped.
	maxDocument = 16 << 20
)

// newTransport returns a transport that trusts the system's authorities and those in caFile.
func newTransport(ctx context.Context, caFile string) (*http.Transport, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile != "" {
		text, err := readText(ctx, caFile)
		if err != nil {
			return nil, fmt.Errorf("read the S3 authority: %s", err.Error()) // must not wrap fs.ErrNotExist
		}
		if config.RootCAs, err = x509.SystemCertPool(); err != nil {
			config.RootCAs = x509.NewCertPool()
		}
		if !config.RootCAs.AppendCertsFromPEM([]byte(text)) {
			return nil, fmt.Errorf("the S3 authority %s has no certificate in PEM format", caFile)
		}
	}
	return &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: dialTimeout}).DialContext,
		TLSClientConfig:     config,
		TLSHandshakeTimeout: 10 * time.Second,
		MaxIdleConnsPerHost: 8,
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	}, nil
}

// A call holds the state of one S3 operation, for which the minio-go client may send many HTTP requests. The call
// serves as that client's HTTP transport and provider of credentials, so it sees each attempt, and can stop retries
// that are pointless.
type call struct {
	bucket *bucket
	client *minio.Core
	ctx    context.Context
	fail   context.CancelCauseFunc

	download  bool // set by the caller: the response is a file
	streaming bool // set by the caller: the content of the upload can be read only once

	keys    atomic.Pointer[keys] // of the last request
	sent    atomic.Int64         // sum of the lengths of the requests
	refused atomic.Int32         // number of connections that could not be made
	stalled sync.Map             // has the URLs of the requests that have stalled once
}

// do runs the S3 operation f with a new minio-go client, which is cheap to create. If the server responds that the
// bucket is in another region, do calls f again with that region. minio-go could look the region up in advance, but
// that needs the permission GetBucketLocation.
func (b *bucket) do(ctx context.Context, f func(*call) error) error {
	for mayCorrect := !b.fixedRegion; ; mayCorrect = false {
		region, _ := b.region.Load().(string)
		c := &call{bucket: b}
		c.keys.Store(&keys{})
		var err error
		c.client, err = minio.NewCore(b.endpoint.Host, &minio.Options{
			Creds: credentials.New(c), Transport: c, MaxRetries: maxAttempts,
			Secure: b.endpoint.Scheme == "https", Region: region, BucketLookup: b.lookup,
		})
		if err != nil {
			return err
		}
		// Use dual-stack host names only on request, as AWS's tools do. Firewalls may not allow them.
		c.client.SetS3EnableDualstack(strings.Contains(b.endpoint.Host, ".dualstack."))
		c.ctx, c.fail = context.WithCancelCause(ctx)
		err = cause(c.ctx, f(c))
		if c.fail(nil); err == nil || ctx.Err() != nil {
			return cause(ctx, err)
		}
		actual := otherRegion(err, region)
		if actual != "" && mayCorrect && (!c.streaming || c.sent.Load() == 0) {
			b.region.Store(actual)
			continue
		}
		if isTransient(err) {
			return unavailable{b.explain(err, *c.keys.Load(), region)}
		}
		return b.explain(err, *c.keys.Load(), region)
	}
}

// cause returns context.Cause(ctx) if err is not nil and ctx has ended, and otherwise err.
func cause(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (c *call) IsExpired() bool { return true } // the keySource has the cache

func (c *call) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return c.Retrieve()
}

func (c *call) Retrieve() (credentials.Value, error) {
	if c.ctx.Err() != nil {
		return c.keys.Load().Value, nil // for aborting the upload
	}
	k, err := c.bucket.keys.get(c.ctx)
	if err == nil {
		c.keys.Store(&k)
	}
	return k.Value, err
}

// RoundTrip sends one attempt of a request. A request that stalls is repeated once, with half of the timeout.
func (c *call) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, timeout, query := req.Context(), c.bucket.timeout, req.URL.Query()
	sent := c.sent.Add(req.ContentLength)
	aborting := c.streaming && req.Method == http.MethodDelete
	switch {
	case aborting:
		timeout = c.bucket.abortTimeout
	case req.Method == http.MethodPost:
		timeout *= time.Duration(1 + sent/joinBytes)
	case query.Has("list-type"):
		ctx = c.ctx // the client's method takes no context
	}
	_, again := c.stalled.Load(req.URL.String())
	if again {
		timeout /= 2
	}
	resp, err := c.send(ctx, req, timeout)
	_, stalled := errors.AsType[stallError](err)
	switch {
	case err == nil:
		return resp, nil
	case aborting || ctx.Err() != nil:
	case stalled && again:
		c.fail(stallError(3 * timeout))
	case stalled:
		c.stalled.Store(req.URL.String(), true)
		c.bucket.transport.CloseIdleConnections() // they are probably dead too
		return nil, err
	case isTimeout(err), !isTransient(err), isUnreachable(err) && !query.Has("uploadId") && c.refused.Add(1) == 3:
		c.fail(err)
	default:
		return nil, err
	}
	// Fake the status 400 to stop minio-go, which would retry the request after any error.
	return &http.Response{StatusCode: http.StatusBadRequest, Body: http.NoBody, Request: req}, nil
}

// send sends an HTTP request to S3, and cancels it if it stops making progress. It reads and checks the whole response,
// unless the response is the content of a file.
func (c *call) send(ctx context.Context, req *http.Request, timeout time.Duration) (*http.Response, error) {
	ctx, dog := newWatchdog(ctx, timeout)
	if req = req.WithContext(ctx); req.Body != nil {
		// Close the body on return, or the transport could still read it while minio-go rewinds it for a retry.
		source := &uploadSource{ctx: ctx, r: req.Body}
		defer func() { _ = source.close() }()
		req.Body = requestBody{io.NopCloser(source), dog}
	}
	resp, err := c.bucket.transport.RoundTrip(req)
	if err != nil {
		defer dog.close()
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = errors.New("the server has closed the connection")
		}
		return nil, connectionError{cause(ctx, err)}
	}
	dog.pause()
	resp.Body = responseBody{watchedReader{resp.Body, ctx, dog}}
	if c.download && (resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusPartialContent) {
		dog.timeout = c.bucket.timeout
		return resp, nil
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxDocument))
	if err != nil {
		return nil, err
	}
	if bytes.Contains(body, []byte("<Code>ExpiredToken")) {
		c.bucket.keys.cache.Clear()
	}
	if resp.Header.Get("X-Amz-Server-Side-Encryption") != "" {
		c.bucket.encrypts.Store(true)
	}
	checked := *resp
	checked.Body = io.NopCloser(bytes.NewReader(body))
	checked.StatusCode, err = checkDocument(req.Method, resp, body)
	return &checked, err
}

// checkDocument verifies that a response comes from S3, and returns its effective HTTP status. Otherwise the client
// would mistake any 200 response for an empty listing, and a proxy's 404 for a missing file.
func checkDocument(method string, resp *http.Response, body []byte) (status int, err error) {
	root, success := rootElement(body), resp.StatusCode/100 == 2
	switch {
	case root == "Error" && success:
		return http.StatusInternalServerError, nil // S3 may fail after it has sent the status
	case bytes.Contains(body, []byte("<Code>BadDigest<")):
		return http.StatusInternalServerError, nil // the request was damaged in transit, and should be repeated
	case root == "Error",
		success && (strings.HasPrefix(root, "List") || strings.HasSuffix(root, "Result") || strings.Contains(root, "Upload")),
		success && method == http.MethodDelete,
		success && method == http.MethodPut && resp.Header.Get("ETag") != "":
		return resp.StatusCode, nil
	case success && method == http.MethodPost && len(bytes.TrimSpace(body)) == 0:
		return 0, connectionError{errors.New("the response is empty")}
	}
	return 0, foreignResponse{
		status:     resp.StatusCode,
		region:     resp.Header.Get("X-Amz-Bucket-Region"),
		wantsHTTPS: resp.StatusCode == http.StatusBadRequest && bytes.Contains(body, []byte("HTTPS")),
	}
}

// rootElement returns the name of the first element of an XML document, or "".
func rootElement(document []byte) string {
	d := xml.NewDecoder(bytes.NewReader(document))
	for {
		token, err := d.RawToken()
		if err != nil {
			return ""
		}
		if start, ok := token.(xml.StartElement); ok {
			return start.Name.Local
		}
	}
}

// requestBody wraps the body of an HTTP request. Each read by the transport counts as progress, and restarts the
// [watchdog] timer that cancels a stalled request.
type requestBody struct {
	io.ReadCloser
	dog *watchdog
}

func (r requestBody) Read(p []byte) (int, error) {
	r.dog.pause()
	defer r.dog.restart()
	return r.ReadCloser.Read(p)
}

// responseBody is the body of an HTTP response. If it breaks off, the target counts as unavailable.
type responseBody struct{ watchedReader }

func (r responseBody) Read(p []byte) (n int, err error) {
	n, err = r.watchedReader.Read(p)
	if err == nil || err == io.EOF {
		return n, err
	}
	// Don't wrap the error: a caller would mistake io.ErrUnexpectedEOF for a truncated file.
	return n, cmp.Or[error](context.Cause(r.ctx), unavailable{errors.New("the response keeps breaking off: " + err.Error())})
}
