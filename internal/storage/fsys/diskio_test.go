package fsys

import (
	"fmt"
	"io"
	"os"
	"syscall"
	"testing"
)

func TestErrors(t *testing.T) {
	for _, c := range []struct {
		err             error
		full, temporary bool
	}{
		{nil, false, false},
		{syscall.ENOSPC, true, false},
		{syscall.EDQUOT, true, false},
		{syscall.EINTR, false, true},
		{syscall.EAGAIN, false, true},
		{syscall.ENOMEM, false, true},
		{syscall.EMFILE, false, true},
		{syscall.ENFILE, false, true},
		{syscall.EIO, false, false},
		{syscall.EROFS, false, false},
		{io.ErrShortWrite, false, false},
	} {
		for _, err := range []error{c.err, fmt.Errorf("flush: %w", c.err), &os.PathError{Op: "write", Path: "a", Err: c.err}} {
			if full, temporary := IsFull(err), IsTemporary(err); full != c.full || temporary != c.temporary {
				t.Errorf("%v: full %v, temporary %v; want %v, %v", err, full, temporary, c.full, c.temporary)
			}
		}
	}
}
