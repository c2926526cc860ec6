package target

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/musterhq/muster/internal/textfile"
)

const defaultEndpoint, defaultRegion = "s3.amazonaws.com", "us-east-1"

// bucket is a backup target in an S3 bucket.
type bucket struct {
	name   string
	prefix string // empty, or ends with a slash

	endpoint    *url.URL
	options     s3.Options   // for the client of each call; without BaseEndpoint, the region decides the host
	region      atomic.Value // string
	fixedRegion bool         // the configuration names the region, so the server can't correct it
	transport   *http.Transport
	encryption  types.ServerSideEncryption // empty: the bucket's default
	kmsKey      *string                    // nil: the account's default
	onStall     func(error)                // see Options

	ca        []byte                    // the content of the configuration's CA file; nil: the SDK finds a CA bundle
	stsRegion string                    // unless the SDK finds a region
	aws       atomic.Pointer[awsConfig] // see currentAWS

	sorted   atomic.Pointer[bool] // the result of listsByName; nil: unknown
	encrypts atomic.Bool          // a response has confirmed server-side encryption

	timeout      time.Duration // for a request that makes no progress
	abortTimeout time.Duration // for removing the parts of a failed Put; Clean removes any that remain
}

func openBucket(ctx context.Context, c Config, opt Options) (Target, error) {
	b := &bucket{
		onStall:      opt.OnStall,
		fixedRegion:  c.Region != "",
		timeout:      20 * time.Second,
		abortTimeout: 2 * time.Second,
	}
	var err error
	if b.name, b.prefix, err = c.bucketAndPrefix(); err != nil {
		return nil, err
	}
	if err := b.configure(ctx, c, opt.Allowed); err != nil {
		return nil, fmt.Errorf("target %s: %w", b, err)
	}
	return b, nil
}

// awsHostPattern matches the host names of AWS's S3. Its groups are the kind of endpoint, ".dualstack", and the region.
var awsHostPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(s3|s3-fips|s3-accelerate|s3-external-1|(?:bucket|accesspoint)\.vpce-[^.]+\.s3)` +
		`(\.dualstack)?(?:[.-]([a-z]+(?:-[a-z]+)+-\d+))?(?:\.vpce)?\.amazonaws\.(?:com|com\.cn|eu)$`)
})

// configure sets b up from c, with defaults from the environment and the AWS profile. It sends no request.
func (b *bucket) configure(ctx context.Context, c Config, allowed *Allowlist) error {
	if c.CAFile != "" {
		var data []byte
		err := newDisk(c.CAFile).run(ctx, func(func() error) (err error) {
			data, err = textfile.Read(c.CAFile, textfile.MaxSettings)
			return err
		})
		if err != nil {
			return fmt.Errorf("read the S3 authority: %s", err.Error()) // must not wrap fs.ErrNotExist
		}
		if b.ca = data; !x509.NewCertPool().AppendCertsFromPEM(b.ca) {
			return fmt.Errorf("the S3 authority %s has no certificate in PEM format", c.CAFile)
		}
	}
	own, err := b.loadAWS(ctx)
	if err != nil {
		return err
	}
	if b.endpoint, err = parseEndpoint(cmp.Or(c.Endpoint, own.endpoint, defaultEndpoint)); err != nil { // c.Endpoint has been checked
		return fmt.Errorf("AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL or the profile's endpoint_url: %w", err)
	}
	c.Endpoint = b.endpoint.String()
	if allowed != nil { // the profile may have changed, or been repaired, since the list was made
		now := *allowed
		now.endpoint = own.endpoint
		if err := cmp.Or(allowed.Check(c), now.Check(c)); err != nil {
			return err
		}
	}
	hostRegion := b.setAddress(cmp.Or(c.PathStyle, own.files.pathStyle()))
	b.stsRegion = cmp.Or(c.Region, hostRegion, own.Region, defaultRegion)
	if !regionPattern.MatchString(own.Region) {
		return errors.New("AWS_REGION, AWS_DEFAULT_REGION or the profile's region must be a name such as eu-central-1")
	}
	b.region.Store(b.stsRegion)
	b.encryption, b.kmsKey = types.ServerSideEncryption(c.SSE), optional(c.SSEKeyID)
	client, _ := own.HTTPClient.(*awshttp.BuildableClient)
	b.transport = client.GetTransport()
	b.transport.DisableKeepAlives = false // Close ends these connections, but not those to STS
	_, err = b.currentAWS(ctx)
	return err
}

// loadAWS calls [loadAWS] with b's settings. They don't include the endpoint, which is a setting of the cluster: only
// this machine may decide where STS is.
func (b *bucket) loadAWS(ctx context.Context) (*awsConfig, error) {
	client := awshttp.NewBuildableClient().WithTimeout(fetchTimeout / 2).WithTransportOptions(func(t *http.Transport) {
		t.TLSClientConfig.RootCAs, _ = x509.SystemCertPool() // the SDK adds the CA bundle to these
		t.DialContext, t.DisableKeepAlives, t.DisableCompression = (&net.Dialer{Timeout: dialTimeout}).DialContext, true, true
		t.Protocols, t.TLSClientConfig.NextProtos = new(http.Protocols), nil
		t.Protocols.SetHTTP1(true) // with HTTP/2, a retry would use the connection that has stalled
	})
	var ca io.Reader
	if b.ca != nil {
		ca = bytes.NewReader(b.ca)
	}
	return loadAWS(ctx, config.WithHTTPClient(client), config.WithDefaultRegion(b.stsRegion), config.WithCustomCABundle(ca))
}

// setAddress tells the client how to build URLs for b.endpoint. It returns the region that the host name has, or "".
// By default, the bucket is in the host name only for the providers that are known to expect it there.
func (b *bucket) setAddress(style PathStyle) (region string) {
	host, u := strings.ToLower(b.endpoint.Hostname()), *b.endpoint
	if u.Port() == defaultPorts[u.Scheme] {
		u.Host = strings.TrimSuffix(u.Host, ":"+u.Port()) // a proxy would drop it from the signed header
	}
	b.options.BaseEndpoint = new(u.String())
	m := awsHostPattern().FindStringSubmatch(host)
	known := m != nil || host == "storage.googleapis.com" || strings.HasSuffix(host, "aliyuncs.com")
	b.options.UsePathStyle = style == BucketInPath || style != BucketInHost && !known
	if m == nil {
		return ""
	}
	if m[1] == "s3" && u.Port() == "" {
		b.options.BaseEndpoint, b.options.EndpointOptions.DisableHTTPS = nil, u.Scheme == "http"
		if m[2] != "" {
			b.options.EndpointOptions.UseDualStackEndpoint = aws.DualStackEndpointStateEnabled
		}
	}
	return m[3]
}

func (b *bucket) String() string { return strings.TrimSuffix("s3://"+b.name+"/"+b.prefix, "/") }

func (b *bucket) Close() { b.transport.CloseIdleConnections() }

// wrap adds the target, the operation and the name of a file or folder to an error.
func (b *bucket) wrap(operation, name string, err error) error {
	if err == nil {
		return nil
	}
	return reportStall(b.onStall, fmt.Errorf("target %s: %s: %w", b, strings.TrimSpace(operation+" "+name), err))
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return b.wrap("delete", "", err)
	}
	_, err := b.do(ctx, (*s3.Client).DeleteObject, &s3.DeleteObjectInput{Bucket: &b.name, Key: new(b.prefix + name)})
	return b.wrap("delete", name, ignoreMissing(b.explainRefusal(ctx, name, err)))
}

// ignoreMissing returns nil if err only means that the object or upload is gone, and err otherwise.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) || response(err).Code == "NoSuchUpload" {
		return nil
	}
	return err
}

func (b *bucket) Clean(ctx context.Context, folder string, age time.Duration) error {
	const operation = "remove incomplete uploads"
	below, err := folderPrefix(folder)
	if err != nil {
		return b.wrap(operation, "", err)
	}
	uploads, err := b.listUploads(ctx, b.prefix+below)
	if err != nil {
		return b.wrap(operation, "", err)
	}
	for _, u := range uploads {
		if !strings.HasPrefix(*u.Key, b.prefix+below) {
			continue
		}
		old, err := b.isOlder(ctx, u, age)
		if old {
			err = b.abort(ctx, u.Key, u.UploadId)
		}
		if err != nil {
			return b.wrap(operation, "", err)
		}
	}
	return nil
}

// isOlder reports whether a multipart upload is known to have reached the given age. SeaweedFS doesn't report when an
// upload began, so isOlder falls back to the first part's timestamp.
func (b *bucket) isOlder(ctx context.Context, u types.MultipartUpload, age time.Duration) (bool, error) {
	if age <= 0 {
		return true, nil
	}
	began := aws.ToTime(u.Initiated)
	if began.IsZero() {
		page, err := b.do(ctx, (*s3.Client).ListParts,
			&s3.ListPartsInput{Bucket: &b.name, Key: u.Key, UploadId: u.UploadId, MaxParts: aws.Int32(1)})
		if err != nil || len(page.Parts) == 0 {
			return false, ignoreMissing(err)
		}
		began = aws.ToTime(page.Parts[0].LastModified)
	}
	return !began.IsZero() && time.Since(began) >= age, nil
}

// listUploads returns the incomplete multipart uploads whose keys have the prefix.
func (b *bucket) listUploads(ctx context.Context, prefix string) (uploads []types.MultipartUpload, _ error) {
	type marker struct{ key, id string }
	seen := map[marker]bool{}
	for after := (marker{}); !seen[after]; {
		seen[after] = true
		page, err := b.do(ctx, (*s3.Client).ListMultipartUploads, &s3.ListMultipartUploadsInput{
			Bucket:         &b.name,
			Prefix:         &prefix,
			KeyMarker:      optional(after.key),
			UploadIdMarker: optional(after.id),
			EncodingType:   types.EncodingTypeUrl,
		})
		if err != nil {
			return uploads, ignoreMissing(err) // rclone reports NoSuchUpload until the first upload
		}
		for _, u := range page.Uploads {
			u.Key = new(decodeKey(u.Key, page.EncodingType))
			uploads = append(uploads, u)
		}
		if !aws.ToBool(page.IsTruncated) {
			return uploads, nil
		}
		after = marker{decodeKey(page.NextKeyMarker, page.EncodingType), aws.ToString(page.NextUploadIdMarker)}
	}
	return nil, errEndlessListing
}

// tryAbort tests the operations that Clean needs, by listing multipart uploads, and starting and aborting one.
func (b *bucket) tryAbort(ctx context.Context, key string) error {
	if _, err := b.listUploads(ctx, key); err != nil {
		return err
	}
	upload, err := b.beginUpload(ctx, &key)
	if err != nil {
		return err
	}
	return b.abort(ctx, &key, upload.UploadId)
}

// EncryptionUnconfirmed reports whether t asks for server-side encryption, but no response has confirmed it. Call it
// after a Put.
func EncryptionUnconfirmed(t Target) bool {
	b, ok := t.(*bucket)
	return ok && b.encryption != "" && !b.encrypts.Load()
}
