package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const defaultRegion = "us-east-1"

// bucket is a backup target in an S3 bucket.
type bucket struct {
	name   string
	prefix string // empty, or ends with a slash

	endpoint    *url.URL
	lookup      minio.BucketLookupType
	region      atomic.Value // string
	fixedRegion bool         // the configuration names the region, so the server can't correct it
	transport   *http.Transport
	keys        *keySource
	encryption  encrypt.ServerSide // nil: the bucket's default
	onStall     func(error)        // see Options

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

// configure sets b up from c, with defaults from the environment and the AWS profile. It sends no request.
func (b *bucket) configure(ctx context.Context, c Config, allowed *Allowlist) error {
	all, err := readProfiles(ctx)
	p := all.selected()
	if err := cmp.Or(err, p.err); err != nil && c.Endpoint == "" && all.endpoint("s3") == "" {
		return err // the file may name another server than AWS
	}
	if b.endpoint, err = resolveEndpoint(c.Endpoint, all); err != nil { // c.Endpoint has been checked
		return fmt.Errorf("AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL or the profile's endpoint_url: %w", err)
	}
	c.Endpoint = b.endpoint.String()
	if err := allowed.Check(c); err != nil { // the profile may have changed since the list was made
		return err
	}
	region := cmp.Or(c.Region, s3utils.GetRegionFromURL(*b.endpoint), all.region(), defaultRegion)
	if !regionPattern.MatchString(region + all.region()) {
		return errors.New("AWS_REGION, AWS_DEFAULT_REGION or the profile's region must be a name such as eu-central-1")
	}
	b.region.Store(region)
	if c.PathStyle || p.get("s3.addressing_style") == "path" {
		b.lookup = minio.BucketLookupPath
	} else if p.get("s3.addressing_style") == "virtual" {
		b.lookup = minio.BucketLookupDNS
	}
	switch c.SSE {
	case "AES256":
		b.encryption = encrypt.NewSSE()
	case "aws:kms":
		b.encryption, _ = encrypt.NewSSEKMS(c.SSEKeyID, nil) // only the second argument can be invalid
	}
	if b.transport, err = newTransport(ctx, cmp.Or(c.CAFile, env("AWS_CA_BUNDLE"), p.get("ca_bundle"))); err != nil {
		return err
	}
	b.keys = &keySource{transport: b.transport, region: cmp.Or(all.region(), region)}
	_, _, err = b.keys.find(ctx)
	return err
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
	return b.wrap("delete", name, b.do(ctx, func(c *call) error {
		return ignoreDeleted(c.client.RemoveObject(c.ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}))
	}))
}

// ignoreDeleted returns nil if err only means that the object or upload is gone, and err otherwise. That includes
// status 200, which some servers send for a DELETE, but which the S3 client treats as an error.
func ignoreDeleted(err error) error {
	r, _ := errors.AsType[minio.ErrorResponse](err)
	if r.StatusCode == http.StatusOK || r.Code == minio.NoSuchKey || r.Code == minio.NoSuchUpload {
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
	uploads, err := b.listUploads(ctx, b.prefix+below, "")
	if err != nil {
		return b.wrap(operation, "", err)
	}
	for _, u := range uploads {
		if !strings.HasPrefix(u.Key, b.prefix+below) {
			continue
		}
		old, err := b.isOlder(ctx, u, age)
		if old {
			err = b.do(ctx, func(c *call) error {
				return ignoreDeleted(c.client.AbortMultipartUpload(c.ctx, b.name, u.Key, u.UploadID))
			})
		}
		if err != nil {
			return b.wrap(operation, "", err)
		}
	}
	return nil
}

// isOlder reports whether a multipart upload is known to have reached the given age. SeaweedFS doesn't report when an
// upload began, so isOlder falls back to the first part's timestamp.
func (b *bucket) isOlder(ctx context.Context, u minio.ObjectMultipartInfo, age time.Duration) (bool, error) {
	if age <= 0 {
		return true, nil
	}
	began := u.Initiated
	if began.IsZero() {
		err := b.do(ctx, func(c *call) error {
			page, err := c.client.ListObjectParts(c.ctx, b.name, u.Key, u.UploadID, 0, 1)
			if len(page.ObjectParts) > 0 {
				began = page.ObjectParts[0].LastModified
			}
			return ignoreDeleted(err)
		})
		if err != nil {
			return false, err
		}
	}
	return !began.IsZero() && time.Since(began) >= age, nil
}

// listUploads returns the incomplete multipart uploads whose keys have the prefix.
func (b *bucket) listUploads(ctx context.Context, prefix, delimiter string) ([]minio.ObjectMultipartInfo, error) {
	type marker struct{ key, id string }
	var uploads []minio.ObjectMultipartInfo
	seen := map[marker]bool{}
	for after := (marker{}); !seen[after]; {
		seen[after] = true
		var page minio.ListMultipartUploadsResult
		err := b.do(ctx, func(c *call) (err error) {
			page, err = c.client.ListMultipartUploads(c.ctx, b.name, prefix, after.key, after.id, delimiter, 1000)
			return ignoreDeleted(err) // rclone reports NoSuchUpload until the first upload
		})
		if err != nil {
			return nil, err
		}
		if len(page.CommonPrefixes) > 0 && delimiter == "" {
			return b.listUploads(ctx, prefix, `\`) // rclone groups the keys by an empty delimiter; no name has this one
		}
		if uploads = append(uploads, page.Uploads...); !page.IsTruncated {
			return uploads, nil
		}
		after = marker{page.NextKeyMarker, page.NextUploadIDMarker}
	}
	return nil, errEndlessListing
}

// tryAbort tests the operations that Clean needs, by listing multipart uploads, and starting and aborting one.
func (b *bucket) tryAbort(ctx context.Context, key string) error {
	if _, err := b.listUploads(ctx, key, ""); err != nil {
		return err
	}
	return b.do(ctx, func(c *call) error {
		id, err := c.client.NewMultipartUpload(c.ctx, b.name, key, minio.PutObjectOptions{ServerSideEncryption: b.encryption})
		if err != nil {
			return err
		}
		return ignoreDeleted(c.client.AbortMultipartUpload(c.ctx, b.name, key, id))
	})
}

// encryptionUnconfirmed reports whether b asks for server-side encryption, but no response has confirmed it.
func (b *bucket) encryptionUnconfirmed() bool { return b.encryption != nil && !b.encrypts.Load() }
