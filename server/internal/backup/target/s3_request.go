package target

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/musterhq/muster/internal/wait"
)

const (
	// dialTimeout leaves the resolver time to ask a second name server, which it does after five seconds.
	dialTimeout = 6 * time.Second
	// maxAttempts is the maximum number of times that a request is sent. The retries span about three seconds.
	maxAttempts = 6
	// maxDocument limits the size of S3 responses other than file contents. It must fit a listing page: up to 1000 keys
	// of 1024 bytes each, or three times that once escaped.
	maxDocument = 16 << 20
)

// retryPause returns the pause after the given attempt of a request. It is a variable so that tests can shorten it.
var retryPause = func(attempt int) time.Duration { return min(100*time.Millisecond<<attempt, time.Second) }

// A call is one attempt of an S3 request. The SDK's client builds the request and decodes a successful response. The
// call is that client's signer and HTTP client.
type call struct {
	bucket *bucket
	client *s3.Client
	region string
	err    error // of Do, as it was before the client wrapped it

	// The caller of do may change these.
	timeout  time.Duration
	download bool // the response is a file
	inUpload bool // a multipart upload would be lost, so retry an unreachable server for longer
}

// do sends an S3 request with a method of the client, and repeats it after a failure that may pass. It calls prepare
// before each attempt. The SDK's own retries are off, because they know nothing of stalls and regions. A request that
// stalls is repeated once, with half of the timeout. If the server responds that the bucket is in another region, do
// goes on with that region: asking for it in advance would need another permission.
func (b *bucket) do[In, Out any](ctx context.Context, method func(*s3.Client, context.Context, In, ...func(*s3.Options)) (*Out, error),
	in In, prepare ...func(*call),
) (*Out, error) {
	timeout, mayCorrect := b.timeout, !b.fixedRegion
	for attempt := 1; ; attempt++ {
		k, err := b.credentials(ctx)
		if err != nil {
			return nil, cause(ctx, err)
		}
		c := b.newCall(k, timeout)
		for _, f := range prepare {
			f(c)
		}
		out, err := method(c.client, ctx, in)
		if err == nil || ctx.Err() != nil {
			return out, cause(ctx, err)
		}
		err = cmp.Or(c.err, err)
		if actual := otherRegion(err, c.region); actual != "" && mayCorrect {
			b.region.Store(actual)
			mayCorrect = false
			continue
		}
		again := isTransient(err)
		switch _, stalled := errors.AsType[stallError](err); {
		case stalled && timeout == b.timeout:
			b.transport.CloseIdleConnections() // they are probably dead too
			timeout /= 2
			continue
		case stalled:
			err, again = stallError(3*c.timeout), false
		case isTimeout(err), isUnreachable(err) && !c.inUpload && attempt >= 3:
			again = false
		case strings.HasPrefix(response(err).Code, "ExpiredToken"):
			b.aws.Store(nil)
			again = true
		}
		if again && attempt < maxAttempts {
			if wait.Sleep(ctx, retryPause(attempt)) != nil {
				return nil, context.Cause(ctx)
			}
			continue
		}
		explained := b.explain(err, k, c.region)
		if isTransient(err) {
			return nil, unavailable{explained}
		}
		return nil, explained
	}
}

func (b *bucket) newCall(k aws.Credentials, timeout time.Duration) *call {
	c := &call{bucket: b, timeout: timeout}
	c.region, _ = b.region.Load().(string)
	o := b.options
	if o.Region = c.region; o.BaseEndpoint != nil {
		o.Region = defaultRegion // the client refuses some names that other providers use; see SignHTTP
	}
	o.Credentials = credentials.StaticCredentialsProvider{Value: k}
	o.HTTPClient, o.HTTPSignerV4, o.Retryer = c, c, aws.NopRetryer{}
	o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
	o.ContinueHeaderThresholdBytes = -1
	c.client = s3.New(o)
	return c
}

// optional returns a pointer to v for a field of a request, or nil if v is zero.
func optional[T comparable](v T) *T {
	if v == *new(T) {
		return nil
	}
	return &v
}

// cause returns context.Cause(ctx) if err is not nil and ctx has ended, and otherwise err.
func cause(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// SignHTTP signs a request, after it has removed what the SDK adds for AWS alone. Google's storage changes
// Accept-Encoding before it checks the signature (aws/aws-sdk-go-v2#1816), and some servers refuse the parameter x-id.
func (c *call) SignHTTP(ctx context.Context, v aws.Credentials, r *http.Request, hash, service, region string, now time.Time,
	options ...func(*v4.SignerOptions),
) error {
	for _, name := range []string{"Accept-Encoding", "Amz-Sdk-Invocation-Id", "Amz-Sdk-Request"} {
		r.Header.Del(name)
	}
	query := r.URL.Query()
	query.Del("x-id")
	r.URL.RawQuery = query.Encode()
	if c.bucket.options.BaseEndpoint != nil {
		region = c.region
	}
	signer := v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true })
	return signer.SignHTTP(ctx, v, r, hash, service, region, now, options...)
}

// Do sends an HTTP request to S3, and cancels it if it stops making progress. It follows no redirect. It reads and
// checks the whole response, unless that is the content of a file, and returns an error unless it reports success.
func (c *call) Do(req *http.Request) (_ *http.Response, err error) {
	defer func() { c.err = err }()
	ctx, dog := newWatchdog(req.Context(), c.timeout)
	if req = req.WithContext(ctx); req.Body != nil && req.Body != http.NoBody {
		req.Body = requestBody{req.Body, dog}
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
	if resp.Header.Get("X-Amz-Server-Side-Encryption") != "" {
		c.bucket.encrypts.Store(true)
	}
	if err := checkDocument(req.Method, resp, body); err != nil {
		return nil, err
	}
	checked := *resp
	checked.Body = io.NopCloser(bytes.NewReader(body))
	return &checked, nil
}

// checkDocument returns an error unless a response comes from S3, and reports success. Otherwise the client would
// mistake any 200 response for an empty listing, and a proxy's 404 for a missing file.
func checkDocument(method string, resp *http.Response, body []byte) error {
	root, success := rootElement(body), resp.StatusCode/100 == 2
	e := responseError{status: resp.StatusCode, Region: resp.Header.Get("X-Amz-Bucket-Region")}
	switch {
	case root == "Error":
		_ = xml.Unmarshal(body, &e) // without a code, it counts as the response of another kind of server
		if success || e.Code == "BadDigest" {
			// S3 may fail after it has sent the status. A request that was damaged in transit is repeated too.
			e.status = http.StatusInternalServerError
		}
	case root == "ListAllMyBucketsResult":
		return errors.New("the server ignores the bucket in the host name: use the path style")
	case success && (strings.HasPrefix(root, "List") || strings.HasSuffix(root, "Result") || strings.Contains(root, "Upload")),
		success && method == http.MethodDelete,
		success && method == http.MethodPut && resp.Header.Get("ETag") != "":
		return nil
	case success && method == http.MethodPost && len(bytes.TrimSpace(body)) == 0:
		return connectionError{errors.New("the response is empty")}
	default:
		e.wantsHTTPS = resp.StatusCode == http.StatusBadRequest && bytes.Contains(body, []byte("HTTPS"))
	}
	return e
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
