package target

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// maxResumes is how often in a row a download is resumed without receiving a byte.
const maxResumes = 2

// A download reads an object. If its connection breaks or stalls, it requests the rest.
type download struct {
	ctx    context.Context
	bucket *bucket
	name   string
	offset int64  // of the next byte
	etag   string // of the first response

	attempt *attempt
	body    io.ReadCloser
	resumes int   // since the last byte was received
	err     error // returned by all further reads
}

func (b *bucket) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	if err := checkRead(name, offset); err != nil {
		return nil, b.wrap("read", "", err)
	}
	d := &download{ctx: ctx, bucket: b, name: name, offset: offset}
	if err := d.request(); err != nil {
		return nil, b.wrap("read", name, err)
	}
	return d, nil
}

// request requests the object from the offset on.
func (d *download) request() error {
	var options minio.GetObjectOptions
	if d.offset > 0 {
		options.Set("Range", fmt.Sprintf("bytes=%d-", d.offset))
	}
	return d.bucket.send(d.ctx, func(a *attempt) error {
		a.download = true
		body, info, header, err := a.client.GetObject(a.ctx, d.bucket.name, d.bucket.prefix+d.name, options)
		a.dog.pause()
		switch {
		case d.attempt == nil && response(err).StatusCode == http.StatusRequestedRangeNotSatisfiable:
			body = http.NoBody // the offset is at or after the end
		case err != nil:
			return err
		case d.attempt != nil && info.ETag != d.etag:
			_ = body.Close()
			return errors.New("the file was replaced while it was read")
		case d.offset > 0 && !strings.HasPrefix(header.Get("Content-Range"), fmt.Sprintf("bytes %d-", d.offset)):
			_ = body.Close()
			return errors.New("the server does not support reading from an offset")
		}
		d.attempt, d.body, d.etag = a, body, info.ETag
		return nil
	})
}

func (d *download) Read(p []byte) (n int, err error) {
	for d.err == nil && n == 0 && len(p) > 0 {
		if d.ctx.Err() != nil { // the transport closes the connection only a little later
			return 0, d.bucket.wrap("read", d.name, context.Cause(d.ctx))
		}
		d.attempt.dog.restart()
		n, err = d.body.Read(p)
		d.attempt.dog.pause()
		if d.offset += int64(n); n > 0 {
			d.resumes = 0
		}
		if err == io.EOF {
			d.err = err
		} else if err != nil {
			d.err = d.bucket.wrap("read", d.name, d.resume(cause(d.attempt.ctx, err)))
		}
	}
	if n > 0 {
		return n, nil
	}
	return 0, d.err
}

// resume requests the rest of the object, after reading the response has failed with the error broken.
func (d *download) resume(broken error) error {
	d.closeResponse()
	if d.ctx.Err() != nil {
		return context.Cause(d.ctx)
	}
	if d.resumes++; d.resumes > maxResumes {
		// The error is not wrapped: a caller would take io.ErrUnexpectedEOF for a file that is too short.
		return fmt.Errorf("%s: the download keeps breaking off: %s", d.bucket.endpoint, broken.Error())
	}
	return d.request()
}

func (d *download) closeResponse() {
	_ = d.body.Close()
	d.attempt.dog.close()
}

func (d *download) Close() error {
	d.closeResponse()
	d.err = fs.ErrClosed
	return nil
}
