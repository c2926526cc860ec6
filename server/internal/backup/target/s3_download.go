package target

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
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
func (b *bucket) download(ctx context.Context, name string, offset int64, etag *string) (file io.ReadCloser, err error) {
	var options minio.GetObjectOptions
	if offset > 0 {
		options.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	err = b.do(ctx, func(c *call) error {
		c.download = true
		body, info, header, err := c.client.GetObject(ctx, b.name, b.prefix+name, options) // the body outlives c.ctx
		switch {
		case *etag == "" && response(err).StatusCode == http.StatusRequestedRangeNotSatisfiable:
			body = http.NoBody // the offset is at or after the end
		case err != nil:
			return err
		case *etag != "" && info.ETag != *etag:
			_ = body.Close()
			return errors.New("the file was replaced while it was read")
		case offset > 0 && !strings.HasPrefix(header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset)):
			_ = body.Close()
			return errors.New("the server does not support reading from an offset")
		}
		file, *etag = body, info.ETag
		return nil
	})
	return file, err
}
