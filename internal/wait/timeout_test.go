package wait

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// awaitEnd waits for the end of ctx with the function Done.
func awaitEnd(ctx context.Context) {
	for {
		done, recheck := Done(ctx)
		select {
		case <-done:
			return
		case <-recheck:
		}
	}
}

func TestTimeoutEndsOnTimeHoweverItIsAwaited(t *testing.T) {
	for name, await := range map[string]func(context.Context){
		"function": awaitEnd,
		"method":   func(ctx context.Context) { <-ctx.Done() },
		"child": func(ctx context.Context) {
			child, cancel := context.WithCancel(ctx)
			defer cancel()
			<-child.Done()
		},
		"polling": func(ctx context.Context) {
			for ctx.Err() == nil {
				time.Sleep(time.Second)
				synctest.Wait()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				timeouts := Timeouts{Timeout: 8 * time.Second}
				for _, pause := range []time.Duration{0, time.Second, 4 * time.Second, time.Minute} {
					_, cancel := timeouts.With(t.Context()) // begins a period
					cancel()
					time.Sleep(pause)
					start := time.Now()
					ctx, cancel := timeouts.With(t.Context())
					await(ctx)
					if took := time.Since(start); took != timeouts.Timeout || !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
						t.Errorf("after a pause of %v: ended after %v with %v", pause, took, context.Cause(ctx))
					}
					cancel()
				}
			})
		})
	}
}

func TestTimeoutEndsWithItsParentOrWhenCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timeouts, cause := Timeouts{Timeout: time.Minute}, errors.New("the client has left")
		parent, endParent := context.WithCancelCause(t.Context())
		ctx, cancel := timeouts.With(parent)
		defer cancel()
		start := time.Now()
		time.AfterFunc(time.Second, func() { endParent(cause) })
		if awaitEnd(ctx); time.Since(start) != time.Second || !errors.Is(context.Cause(ctx), cause) {
			t.Errorf("ended after %v with %v, want the parent's end", time.Since(start), context.Cause(ctx))
		}

		ctx, cancel = timeouts.With(t.Context())
		cancel()
		if awaitEnd(ctx); !errors.Is(ctx.Err(), context.Canceled) {
			t.Errorf("after cancel: %v", ctx.Err())
		}
	})
}
