package target

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// TestContent is the content of the file with which [Exercise] is called.
const TestContent = "muster tests whether it can write here.\n"

// Exercise tries the operations that backups need, given the name of a file that was just written. It returns an
// error if backups can't work, and warnings if they work with a drawback. The steps that have not ended by the
// deadline also cause a warning, because the connection may only be slow.
func Exercise(ctx context.Context, t Target, name string, deadline time.Time) (warnings []string, _ error) {
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	e := exercise{target: t, name: name, large: name + "-large"}
	defer func() {
		if e.uploaded {
			_ = t.Delete(ctx, e.large) // the caller tests deleting with its own file
		}
	}()
	for _, step := range []struct {
		what string
		run  func(context.Context) error
	}{
		{"reading", e.read}, {"listing", e.list}, {"removing incomplete uploads", e.clean}, {"a large upload", e.upload},
	} {
		if err := step.run(limited); err != nil && limited.Err() != nil {
			return append(e.warnings, "the target is too slow for the test of "+step.what+
				": `muster backup now` shows whether backups work"), nil
		} else if err != nil {
			return nil, fmt.Errorf("%s fails: %w", step.what, err)
		}
	}
	return e.warnings, nil
}

// exercise is the state of one call of [Exercise].
type exercise struct {
	target      Target
	name, large string
	uploaded    bool // the large file exists
	warnings    []string
}

func (e *exercise) read(ctx context.Context) error {
	return e.compare(ctx, e.name, 1, TestContent[1:])
}

// compare returns an error unless a file has the given content from an offset on.
func (e *exercise) compare(ctx context.Context, name string, offset int64, want string) error {
	r, err := e.target.Open(ctx, name, offset)
	if err != nil {
		return err
	}
	defer r.Close()
	got, err := io.ReadAll(io.LimitReader(r, int64(len(want))+1))
	if err == nil && string(got) != want {
		err = fmt.Errorf("target %s: %s differs from what was written", e.target, name)
	}
	return err
}

func (e *exercise) list(ctx context.Context) error {
	folder, _ := path.Split(e.name)
	page, err := e.target.ReadDir(ctx, folder, e.name[:len(e.name)-1], 100)
	for _, f := range page.Files {
		if f.Name == e.name {
			return err
		}
	}
	e.warnings = append(e.warnings, "the target does not list a new file at once, so backups may be reported as missing")
	return err
}

func (e *exercise) clean(ctx context.Context) error {
	b, ok := e.target.(*bucket)
	if !ok {
		return nil
	}
	if b.encryption != nil && !b.encrypts.Load() {
		e.warnings = append(e.warnings, "the server does not confirm server-side encryption, and may store the files as they are")
	}
	if err := b.tryAbort(ctx, b.prefix+e.large); err != nil && ctx.Err() == nil {
		e.warnings = append(e.warnings, "the parts of interrupted uploads will stay, because they can't be listed or aborted")
	}
	return ctx.Err()
}

// tryAbort begins a multipart upload, and aborts it as Clean would.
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

// upload writes a file of two parts. The first has the real size, because a proxy may limit the size of requests.
func (e *exercise) upload(ctx context.Context) error {
	if _, ok := e.target.(*bucket); !ok {
		return nil
	}
	content := io.MultiReader(bytes.NewReader(make([]byte, usualPartSize)), strings.NewReader(TestContent))
	if err := e.target.Put(ctx, e.large, content, 0); err != nil {
		return err
	}
	e.uploaded = true
	return e.compare(ctx, e.large, usualPartSize, TestContent)
}
