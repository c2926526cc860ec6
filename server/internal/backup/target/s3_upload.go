package target

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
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
	key, r := new(b.prefix+name), contextReader{ctx, r}
	head, err := io.ReadAll(io.LimitReader(r, usualPartSize+1))
	switch {
	case err != nil:
	case len(head) > usualPartSize:
		err = b.putParts(ctx, key, io.MultiReader(bytes.NewReader(head), r), partSize(sizeHint))
	default:
		err = b.do(ctx, func(c *call) error {
			_, err := c.client.PutObject(ctx, &s3.PutObjectInput{
				Bucket:               &b.name,
				Key:                  key,
				Body:                 bytes.NewReader(head),
				ContentMD5:           checksum(head),
				ServerSideEncryption: b.encryption,
				SSEKMSKeyId:          b.kmsKey,
			})
			return err
		})
	}
	return b.wrap("write", name, err)
}

// checksum returns the Content-MD5 of data. Object lock requires a checksum, and all servers understand this one, unlike
// the trailers that the SDK sends by default.
func checksum(data []byte) *string {
	sum := md5.Sum(data)
	return new(base64.StdEncoding.EncodeToString(sum[:]))
}

// putParts writes r with a multipart upload, which it aborts after an error.
func (b *bucket) putParts(ctx context.Context, key *string, r io.Reader, size int64) error {
	id, err := b.beginUpload(ctx, key)
	if err != nil {
		return err
	}
	parts, err := b.sendParts(ctx, key, id, r, size)
	if err == nil {
		err = b.do(ctx, func(c *call) error {
			c.inUpload = true
			c.timeout *= time.Duration(1 + int64(len(parts))*size/joinBytes)
			_, err := c.client.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
				Bucket: &b.name, Key: key, UploadId: id, MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
			})
			return err
		})
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), b.abortTimeout)
		defer cancel()
		_ = b.abort(ctx, key, id)
	}
	return err
}

// sendParts sends r in parts of the given size. It reads the next part while the previous ones are in flight.
func (b *bucket) sendParts(ctx context.Context, key, id *string, r io.Reader, size int64) ([]types.CompletedPart, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	free := make(chan *bytes.Buffer, partBuffers)
	for range partBuffers {
		free <- new(bytes.Buffer)
	}
	var (
		group sync.WaitGroup
		mu    sync.Mutex
		parts []types.CompletedPart
	)
	for number, last := int32(1), false; !last; number++ {
		buffer := <-free
		buffer.Reset()
		buffer.Grow(int(size) + bytes.MinRead)
		n, err := buffer.ReadFrom(io.LimitReader(contextReader{ctx, r}, size))
		if err != nil {
			cancel(err)
		}
		if last = n < size; err != nil || n == 0 {
			break
		}
		group.Go(func() {
			defer func() { free <- buffer }()
			in := &s3.UploadPartInput{Bucket: &b.name, Key: key, UploadId: id, PartNumber: &number, ContentMD5: checksum(buffer.Bytes())}
			var out *s3.UploadPartOutput
			err := b.do(ctx, func(c *call) (err error) {
				c.inUpload, in.Body = true, bytes.NewReader(buffer.Bytes())
				out, err = c.client.UploadPart(ctx, in)
				return err
			})
			if err != nil {
				cancel(err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			parts = append(parts, types.CompletedPart{PartNumber: &number, ETag: out.ETag})
		})
	}
	group.Wait()
	slices.SortFunc(parts, func(a, b types.CompletedPart) int { return cmp.Compare(*a.PartNumber, *b.PartNumber) })
	return parts, context.Cause(ctx)
}

// beginUpload starts a multipart upload, and returns its ID.
func (b *bucket) beginUpload(ctx context.Context, key *string) (id *string, _ error) {
	err := b.do(ctx, func(c *call) error {
		out, err := c.client.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{
			Bucket: &b.name, Key: key, ServerSideEncryption: b.encryption, SSEKMSKeyId: b.kmsKey,
		})
		if err == nil {
			id = out.UploadId
		}
		return err
	})
	return id, err
}

// abort removes a multipart upload and its parts.
func (b *bucket) abort(ctx context.Context, key, id *string) error {
	return ignoreMissing(b.do(ctx, func(c *call) error {
		_, err := c.client.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{Bucket: &b.name, Key: key, UploadId: id})
		return err
	}))
}

// contextReader is a reader whose reads fail once its context has ended.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (r contextReader) Read(p []byte) (int, error) {
	if err := context.Cause(r.ctx); err != nil {
		return 0, err
	}
	return r.r.Read(p)
}
