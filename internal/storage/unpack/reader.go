package unpack

import (
	"bufio"
	"context"
	"io"
)

// Read passes a reader of the snapshot in r to the callback, and returns the callback's error. If [Find] fails, that
// reader returns Find's error in place of io.EOF. So a callback that has read up to io.EOF knows that Find succeeded.
func Read(ctx context.Context, r io.Reader, opt Options, use func(snapshot io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	snapshot, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.CloseWithError(Find(ctx, r, opt, func(plain *bufio.Reader, _ int64) error {
			_, err := plain.WriteTo(w)
			return err
		}))
	}()
	defer func() {
		cancel()
		_ = snapshot.Close() // never fails
		<-done               // the caller may close r next
	}()
	return use(snapshot)
}
