package target

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"
)

// S3 allows 10,000 parts. Each but the last must have between 5 MiB and 5 GiB.
const (
	maxParts      = 10000
	usualPartSize = 8 << 20
	maxPartSize   = 1 << 30
	// equalParts is the number of parts that have the same size. Some stores, such as Cloudflare R2,
	// refuse parts of different sizes, so the size grows only when the hint was much too low.
	equalParts = 5000
	// uploadMemory is the size of all buffers of an upload, unless two parts are larger.
	uploadMemory = 32 << 20
)

// partSize returns the size of the part with a number from 1 to maxParts. Without a hint, the parts
// add up to more than 2 TiB.
func partSize(number int, sizeHint int64) int {
	size := min(max(usualPartSize, (sizeHint/equalParts>>20+1)<<20), maxPartSize)
	if number > equalParts {
		size <<= (number-equalParts-1)/500 + 1
	}
	return int(min(size, maxPartSize))
}

// putOptions turns off the client's signature in chunks, which not all stores understand.
var putOptions = minio.PutObjectOptions{DisableContentSha256: true}

// checksums returns the values of the headers Content-MD5 and X-Amz-Content-Sha256. Unlike the newer
// checksums in trailers, these are accepted by all stores.
func checksums(data []byte) (md5Base64, sha256Hex string) {
	m, s := md5.Sum(data), sha256.Sum256(data)
	return base64.StdEncoding.EncodeToString(m[:]), hex.EncodeToString(s[:])
}

func (b *bucket) Put(ctx context.Context, name string, r io.Reader, sizeHint int64) error {
	if err := checkName(name); err != nil {
		return b.wrap("write", "", err)
	}
	first, last, err := readPart(ctx, r, nil, partSize(1, sizeHint))
	if err != nil {
		return b.wrap("write", name, err)
	}
	if !last {
		return b.wrap("write", name, b.putMultipart(ctx, b.prefix+name, first, r, sizeHint))
	}
	md5Sum, shaSum := checksums(first)
	return b.wrap("write", name, b.send(ctx, func(a *attempt) error {
		_, err := a.client.PutObject(a.ctx, b.name, b.prefix+name, bytes.NewReader(first), int64(len(first)),
			md5Sum, shaSum, putOptions)
		return err
	}))
}

// readPart reads size bytes into buf, which grows as needed, and reports whether r has ended. It does
// not use io.ReadFull, whose result would not tell the end of r from an io.ErrUnexpectedEOF of r.
func readPart(ctx context.Context, r io.Reader, buf []byte, size int) (part []byte, last bool, err error) {
	for buf = buf[:0]; len(buf) < size && err == nil; {
		if ctx.Err() != nil {
			return nil, false, context.Cause(ctx)
		}
		if len(buf) == cap(buf) {
			buf = append(make([]byte, 0, min(size, max(8<<10, 4*len(buf)))), buf...)
		}
		var n int
		n, err = r.Read(buf[len(buf):min(cap(buf), size)])
		buf = buf[:len(buf)+n]
	}
	if err == io.EOF { // a wrapped io.EOF is a failure
		return buf, true, nil
	}
	return buf, false, err
}

// putMultipart uploads the part first and the rest of r as one object.
func (b *bucket) putMultipart(ctx context.Context, key string, first []byte, r io.Reader, sizeHint int64) error {
	var id string
	err := b.send(ctx, func(a *attempt) (err error) {
		id, err = a.client.NewMultipartUpload(a.ctx, b.name, key, putOptions)
		return err
	})
	if err != nil {
		return err
	}
	parts, err := b.putParts(ctx, key, id, first, r, sizeHint)
	if err == nil {
		// A server may be silent for long while it joins the parts.
		err = b.sendWithTimeout(ctx, 6*b.timeout, func(a *attempt) error {
			_, err := a.client.CompleteMultipartUpload(a.ctx, b.name, key, id, parts, putOptions)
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

// putParts uploads several parts at a time while it reads the next one.
func (b *bucket) putParts(
	ctx context.Context, key, id string, data []byte, r io.Reader, sizeHint int64,
) ([]minio.CompletePart, error) {
	group, ctx := errgroup.WithContext(ctx)
	pool := bufferPool{free: make(chan []byte, uploadMemory/usualPartSize), count: 1}
	parts := make([]minio.CompletePart, maxParts)
	count := 0
	// This goroutine belongs to the group, so that an error of r cancels the parts in flight.
	group.Go(func() error {
		for last := false; len(data) > 0; {
			if count == maxParts {
				return errors.New("the file is too large for S3")
			}
			count++
			number, part := count, data
			group.Go(func() (err error) {
				if parts[number-1], err = b.putPart(ctx, key, id, number, part); err == nil {
					pool.free <- part // after an error, the transport may still read it
				}
				return err
			})
			if last {
				break
			}
			size := partSize(count+1, sizeHint)
			buf, err := pool.get(ctx, size)
			if err == nil {
				data, last, err = readPart(ctx, r, buf, size)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	err := group.Wait()
	return parts[:count], err
}

func (b *bucket) putPart(ctx context.Context, key, id string, number int, data []byte) (minio.CompletePart, error) {
	options := minio.PutObjectPartOptions{DisableContentSha256: true}
	options.Md5Base64, options.Sha256Hex = checksums(data)
	var part minio.ObjectPart
	err := b.send(ctx, func(a *attempt) (err error) {
		part, err = a.client.PutObjectPart(a.ctx, b.name, key, id, number, bytes.NewReader(data), int64(len(data)), options)
		return err
	})
	return minio.CompletePart{PartNumber: number, ETag: part.ETag}, err
}

// abort removes an incomplete upload and its parts.
func (b *bucket) abort(ctx context.Context, key, id string) error {
	return b.send(ctx, func(a *attempt) error {
		return ignoreDeleted(a.client.AbortMultipartUpload(a.ctx, b.name, key, id))
	})
}

// bufferPool limits the memory of one upload. Only one goroutine calls get.
type bufferPool struct {
	free  chan []byte // buffers whose parts have been uploaded
	count int         // buffers that exist
}

// get returns a buffer with a capacity of size bytes. It waits while too many are in use.
func (p *bufferPool) get(ctx context.Context, size int) ([]byte, error) {
	for p.count >= max(2, uploadMemory/size) {
		select {
		case buf := <-p.free:
			if cap(buf) >= size {
				return buf, nil
			}
			p.count--
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	p.count++
	return make([]byte, 0, size), nil
}
