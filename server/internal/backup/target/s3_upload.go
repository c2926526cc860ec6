package target

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"sync"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// usualPartSize is the default part size of a multipart upload. Files up to this size are sent in one request.
const usualPartSize = 8 << 20

// partSize returns the part size for a multipart upload. The upload can grow to four times sizeHint without exceeding
// S3's limit of 10,000 parts.
func partSize(sizeHint int64) uint64 {
	return uint64(min(max(usualPartSize, (sizeHint/2500>>20+1)<<20), 512<<20))
}

func (b *bucket) Put(ctx context.Context, name string, r io.Reader, sizeHint int64) error {
	if err := checkName(name); err != nil {
		return b.wrap("write", "", err)
	}
	source := &uploadSource{ctx: ctx, r: r}
	head, err := io.ReadAll(io.LimitReader(source, usualPartSize+1))
	if err != nil {
		return b.wrap("write", name, err)
	}
	// Object lock requires a checksum. All stores understand Content-MD5, unlike trailers and signed chunks.
	options := minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true, ServerSideEncryption: b.encryption}
	err = b.do(ctx, func(c *call) error {
		var body io.Reader = bytes.NewReader(head)
		size := int64(len(head))
		if c.streaming = size > usualPartSize; c.streaming {
			body, size = io.MultiReader(body, source), -1
			options.PartSize, options.NumThreads, options.ConcurrentStreamParts = partSize(sizeHint), 3, true
			options.SendContentMd5 = !s3utils.IsGoogleEndpoint(*b.endpoint) // there the client sends one stream
		}
		_, err := c.client.Client.PutObject(c.ctx, b.name, b.prefix+name, body, size, options)
		return err
	})
	if failure := source.close(); failure != nil && failure != io.EOF {
		err = failure
	}
	return b.wrap("write", name, err)
}

// uploadSource wraps the reader of an upload. Reads fail once the context ends or the uploadSource is closed.
type uploadSource struct {
	ctx context.Context
	r   io.Reader
	mu  sync.Mutex
	err error // returned by all further reads
}

func (s *uploadSource) Read(p []byte) (n int, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		if s.err = context.Cause(s.ctx); s.err == nil {
			n, s.err = s.r.Read(p)
		}
	}
	if s.err == nil || s.err == io.EOF {
		return n, s.err
	}
	// Wrap the error: minio-go treats a bare io.ErrUnexpectedEOF as the end of the input, and would store a short file.
	return 0, fmt.Errorf("%w", s.err)
}

// close returns the error of the last read.
func (s *uploadSource) close() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	err, s.err = s.err, fs.ErrClosed
	return err
}
