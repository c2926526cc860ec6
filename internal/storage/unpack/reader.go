package unpack

import (
	"bufio"
	"context"
	"io"
)

// Read passes a reader of the snapshot in r to the callback, and returns the callback's error. That reader returns the
// error of [Find] in place of io.EOF. So a callback that reads to the end can rely on the snapshot before it returns.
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
