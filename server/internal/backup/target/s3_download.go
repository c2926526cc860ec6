package target

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

func (b *bucket) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	if err := checkRead(name, offset); err != nil {
		return nil, b.wrap("read", "", err)
	}
	var etag string
	return openResuming(offset,
		func(offset int64) (io.ReadCloser, error) { return b.download(ctx, name, offset, &etag) },
		func(err error) error { return b.wrap("read", name, cause(ctx, err)) })
}

// download requests an object from an offset on. The first response sets etag, and later ones must match it.
func (b *bucket) download(ctx context.Context, name string, offset int64, etag *string) (io.ReadCloser, error) {
	in := &s3.GetObjectInput{Bucket: &b.name, Key: new(b.prefix + name)}
	if offset > 0 {
		in.Range = new(fmt.Sprintf("bytes=%d-", offset))
	}
	out, err := b.do(ctx, (*s3.Client).GetObject, in, func(c *call) { c.download = true })
	switch {
	case *etag == "" && response(err).status == http.StatusRequestedRangeNotSatisfiable:
		return http.NoBody, nil // the offset is at or after the end
	case err != nil:
		return nil, b.explainRefusal(ctx, name, err)
	case *etag != "" && aws.ToString(out.ETag) != *etag:
		_ = out.Body.Close()
		return nil, errors.New("the file was replaced while it was read")
	case offset > 0 && !strings.HasPrefix(aws.ToString(out.ContentRange), fmt.Sprintf("bytes %d-", offset)):
		_ = out.Body.Close()
		return nil, errors.New("the server does not support reading from an offset")
	}
	*etag = aws.ToString(out.ETag)
	return out.Body, nil
}
