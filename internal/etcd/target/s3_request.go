package target

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/musterhq/muster/internal/wait"
)

const (
	// dialTimeout leaves the resolver time to ask a second name server, which it does after five seconds.
	dialTimeout = 6 * time.Second
	// maxRetryWait limits the sum of the delays between the attempts of one request.
	maxRetryWait = 10 * time.Second
	// maxDocument limits the size of a response that is not a file. A page of a listing has at most
	// 1000 keys of 1024 bytes, which encoding can triple.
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

// An attempt is one try of one request. Each attempt has its own client, which is cheap to create. That lets
// the credentials and the region change between attempts, and lets ctx end the client's calls that take no context.
type attempt struct {
	ctx       context.Context
	client    *minio.Core
	dog       *watchdog
	transport http.RoundTripper

	download   bool          // set by the caller: the response is a file, and the caller closes dog
	retryAfter time.Duration // from the header of the response
}

// send calls request, and repeats it for a few seconds while it fails for a reason that may be temporary.
func (b *bucket) send(ctx context.Context, request func(*attempt) error) error {
	return b.sendWithTimeout(ctx, b.timeout, request)
}

// sendWithTimeout is like send. An attempt fails if it makes no progress for the timeout.
func (b *bucket) sendWithTimeout(ctx context.Context, timeout time.Duration, request func(*attempt) error) error {
	var waited time.Duration
	for tries, stalls := 1, 0; ; tries++ {
		keys, err := b.keys.get(ctx)
		if err != nil {
			return err
		}
		region, _ := b.region.Load().(string)
		a, err := b.newAttempt(ctx, timeout, keys, region)
		if err != nil {
			return err
		}
		err = request(a)
		if err != nil && a.ctx.Err() != nil {
			err = context.Cause(a.ctx)
		}
		if err != nil || !a.download {
			a.dog.close()
		}
		if err == nil || ctx.Err() != nil {
			return cause(ctx, err)
		}

		retry := tries < maxTries(err)
		if _, stalled := errors.AsType[stallError](err); stalled {
			b.transport.CloseIdleConnections() // they are probably dead too
			stalls++
			retry = stalls == 1
		} else if actual := otherRegion(err, region); actual != "" && !b.fixedRegion {
			b.region.Store(actual)
			retry = tries < 3
		} else if response(err).Code == "ExpiredToken" {
			b.keys.expire()
			retry = tries == 1
		}
		delay := b.firstDelay << (tries - 1)
		delay = max(delay/2+rand.N(delay/2), a.retryAfter)
		if waited += delay; !retry || waited > maxRetryWait {
			return b.explain(err, keys, region)
		}
		if err := wait.Sleep(ctx, delay); err != nil {
			return context.Cause(ctx)
		}
	}
}

// cause returns why ctx has ended in place of err, unless err is nil or ctx has not ended.
func cause(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (b *bucket) newAttempt(ctx context.Context, timeout time.Duration, keys keys, region string) (*attempt, error) {
	a := &attempt{transport: b.transport}
	options := &minio.Options{
		Creds:      credentials.NewStaticV4(keys.id, keys.secret, keys.token),
		Secure:     b.endpoint.Scheme == "https",
		Transport:  a,
		Region:     region,
		MaxRetries: 1,
	}
	if b.pathStyle {
		options.BucketLookup = minio.BucketLookupPath
	}
	var err error
	if a.client, err = minio.NewCore(b.endpoint.Host, options); err != nil {
		return nil, err
	}
	// By default the client would use other host names than AWS's own tools, which firewalls may not allow.
	a.client.SetS3EnableDualstack(strings.Contains(b.endpoint.Host, ".dualstack."))
	a.ctx, a.dog = newWatchdog(ctx, timeout)
	return a, nil
}

// RoundTrip sends a request, and reports its progress to the watchdog.
func (a *attempt) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.WithContext(a.ctx)
	if req.Body != nil {
		req.Body = progressReader{req.Body, a.dog}
	}
	resp, err := a.transport.RoundTrip(req)
	if err != nil || a.download && (resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusPartialContent) {
		return resp, err
	}
	defer resp.Body.Close()
	if seconds, err := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 16); err == nil {
		a.retryAfter = time.Duration(seconds) * time.Second
	}
	body, err := io.ReadAll(io.LimitReader(progressReader{resp.Body, a.dog}, maxDocument))
	if err != nil {
		return nil, err
	}
	checked := *resp
	checked.Body = io.NopCloser(bytes.NewReader(body))
	if checked.StatusCode, err = checkDocument(req.Method, resp, body); err != nil {
		return nil, err
	}
	return &checked, nil
}

// checkDocument returns the status that a response stands for, or an error if the response is not from S3.
// Without this check, the client would mistake any document with the status 200 for an empty listing, and the
// 404 of a proxy for a missing file.
func checkDocument(method string, resp *http.Response, body []byte) (status int, err error) {
	root, success := rootElement(body), resp.StatusCode/100 == 2
	switch {
	case root == "Error" && success:
		return http.StatusInternalServerError, nil // S3 may fail after it has sent the status
	case root == "Error",
		success && strings.HasSuffix(root, "Result"),
		success && method == http.MethodDelete,
		success && method == http.MethodPut && resp.Header.Get("ETag") != "":
		return resp.StatusCode, nil
	case success && method == http.MethodPost && len(bytes.TrimSpace(body)) == 0:
		return 0, io.ErrUnexpectedEOF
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

// progressReader restarts a watchdog whenever it has read something.
type progressReader struct {
	io.ReadCloser
	dog *watchdog
}

func (r progressReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if n > 0 {
		r.dog.restart()
	}
	return n, err
}
