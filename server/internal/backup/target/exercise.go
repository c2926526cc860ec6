package target

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"time"
)

// TestContent is the content of the test file for [Exercise].
const TestContent = "muster tests whether it can write here.\n"

// Exercise tests whether t supports the operations that backups need. name is a file that the caller has just written
// with [TestContent]. Exercise returns an error if backups can't work, and warnings if they work with a drawback.
// Missing the deadline causes only a warning, because the connection may just be slow.
func Exercise(ctx context.Context, t Target, name string, deadline time.Time) (warnings []string, _ error) {
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	failed := func(step string, err error) ([]string, error) {
		if limited.Err() == nil {
			return nil, fmt.Errorf("%s fails: %w", step, err)
		}
		return append(warnings, "the target is too slow for the test of "+step+
			": `muster backup now` shows whether backups work"), nil
	}
	if err := compareContent(limited, t, name, 1, TestContent[1:]); err != nil {
		return failed("reading", err)
	}
	if _, found, err := Find(limited, t, name); err != nil {
		return failed("listing", err)
	} else if !found {
		warnings = append(warnings, "the target does not list a new file at once, so backups may be reported as missing")
	}

	b, ok := t.(*bucket)
	if !ok {
		return warnings, nil
	}
	if EncryptionUnconfirmed(t) {
		warnings = append(warnings, "the server does not confirm server-side encryption, and may store the files as they are")
	}
	large := name + "-large"
	if err := b.tryAbort(limited, b.prefix+large); limited.Err() != nil {
		return failed("removing incomplete uploads", err)
	} else if err != nil {
		warnings = append(warnings, "the parts of interrupted uploads will stay, because they can't be listed or aborted")
	}
	// Test a multipart upload with two parts. The first has the usual size, in case a proxy limits request sizes.
	content := io.MultiReader(bytes.NewReader(make([]byte, usualPartSize)), strings.NewReader(TestContent))
	err := t.Put(limited, large, content, 0)
	if err == nil {
		defer func() { _ = t.Delete(ctx, large) }() // the caller tests deleting with its own file
		err = compareContent(limited, t, large, usualPartSize, TestContent)
	}
	if err != nil {
		return failed("a large upload", err)
	}
	return warnings, nil
}

// compareContent returns an error unless a file has the given content from an offset on.
func compareContent(ctx context.Context, t Target, name string, offset int64, want string) error {
	got, err := Read(ctx, t, name, offset, int64(len(want))+1)
	if err == nil && string(got) != want {
		err = fmt.Errorf("target %s: %s differs from what was written", t, name)
	}
	return err
}
