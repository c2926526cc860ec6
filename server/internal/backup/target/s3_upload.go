package target

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"io"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/storage/unpack"
)

const (
	// usualPartSize is the default part size of a multipart upload. Files up to this size are sent in one request.
	usualPartSize = 8 << 20
	// partBuffers is the number of parts that an upload keeps in memory, and so can send at the same time.
	partBuffers = 3
	// joinBytes gives S3 more time to complete a large multipart upload: one extra timeout per joinBytes uploaded.
	joinBytes = 128 << 20
)

// partSize returns the part size for a multipart upload. The upload can grow to four times sizeHint without exceeding
// S3's limit of 10,000 parts.
func partSize(sizeHint int64) int64 {
	return min(max(usualPartSize, (sizeHint/2500>>20+1)<<20), 512<<20)
}

func (b *bucket) Put(ctx context.Context, name string, r io.Reader, sizeHint int64) error {
	if err := checkName(name); err != nil {
		return b.wrap("write", "", err)
	}
	key, r := new(b.prefix+name), unpack.ContextReader(ctx, r)
	head, err := io.ReadAll(io.LimitReader(r, usualPartSize+1))
	switch {
	case err != nil:
	case len(head) > usualPartSize:
		err = b.putParts(ctx, key, io.MultiReader(bytes.NewReader(head), r), partSize(sizeHint))
	default:
		in := &s3.PutObjectInput{
			Bucket: &b.name, Key: key, ContentMD5: checksum(head), ServerSideEncryption: b.encryption, SSEKMSKeyId: b.kmsKey,
		}
		_, err = b.do(ctx, (*s3.Client).PutObject, in, func(*call) { in.Body = bytes.NewReader(head) })
	}
	return b.wrap("write", name, cause(ctx, err))
}

// checksum returns the Content-MD5 of data. Object lock requires a checksum, and all servers understand this one, unlike
// the trailers that the SDK sends by default.
func checksum(data []byte) *string {
	sum := md5.Sum(data)
	return new(base64.StdEncoding.EncodeToString(sum[:]))
}

// putParts writes r with a multipart upload, which it aborts after an error.
func (b *bucket) putParts(ctx context.Context, key *string, r io.Reader, size int64) error {
	upload, err := b.beginUpload(ctx, key)
	if err != nil {
		return err
	}
	parts, err := b.sendParts(ctx, key, upload.UploadId, r, size)
	if err == nil {
		_, err = b.do(ctx, (*s3.Client).CompleteMultipartUpload, &s3.CompleteMultipartUploadInput{
			Bucket: &b.name, Key: key, UploadId: upload.UploadId, MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
		}, func(c *call) {
			c.inUpload, c.timeout = true, c.timeout*time.Duration(1+int64(len(parts))*size/joinBytes)
		})
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), b.abortTimeout)
		defer cancel()
		_ = b.abort(ctx, key, upload.UploadId)
	}
	return err
}

// sendParts sends r in parts of the given size. It reads the next part while the previous ones are in flight.
func (b *bucket) sendParts(ctx context.Context, key, id *string, r io.Reader, size int64) ([]types.CompletedPart, error) {
	group, ctx := errgroup.WithContext(ctx)
	free := make(chan *bytes.Buffer, partBuffers)
	for range partBuffers {
		free <- new(bytes.Buffer)
	}
	var parts []types.CompletedPart
	for n := size; n == size; {
		buffer := <-free
		buffer.Reset()
		buffer.Grow(int(size) + bytes.MinRead)
		var err error
		if n, err = buffer.ReadFrom(io.LimitReader(unpack.ContextReader(ctx, r), size)); err != nil || n == 0 {
			group.Go(func() error { return err })
			break
		}
		part := types.CompletedPart{PartNumber: new(int32(len(parts) + 1)), ETag: new(string)}
		parts = append(parts, part)
		group.Go(func() error {
			defer func() { free <- buffer }()
			in := &s3.UploadPartInput{Bucket: &b.name, Key: key, UploadId: id, PartNumber: part.PartNumber, ContentMD5: checksum(buffer.Bytes())}
			out, err := b.do(ctx, (*s3.Client).UploadPart, in, func(c *call) { c.inUpload, in.Body = true, bytes.NewReader(buffer.Bytes()) })
			if err == nil {
				*part.ETag = aws.ToString(out.ETag)
			}
			return err
		})
	}
	return parts, group.Wait()
}

// beginUpload starts a multipart upload.
func (b *bucket) beginUpload(ctx context.Context, key *string) (*s3.CreateMultipartUploadOutput, error) {
	return b.do(ctx, (*s3.Client).CreateMultipartUpload,
		&s3.CreateMultipartUploadInput{Bucket: &b.name, Key: key, ServerSideEncryption: b.encryption, SSEKMSKeyId: b.kmsKey})
}

// abort removes a multipart upload and its parts.
func (b *bucket) abort(ctx context.Context, key, id *string) error {
	_, err := b.do(ctx, (*s3.Client).AbortMultipartUpload, &s3.AbortMultipartUploadInput{Bucket: &b.name, Key: key, UploadId: id})
	return ignoreMissing(err)
}
