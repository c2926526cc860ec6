package bubble

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync/atomic"
	"time"
)

// maxStandstill is how long, in real time, the virtual clock may stand still before the process is aborted. It is long,
// because that clock also stands still while the servers compute on a busy machine.
const maxStandstill = 90 * time.Second

// watchdog monitors a synctest bubble from outside, and panics if the bubble's clock stops advancing. Otherwise the
// test would hang until `go test` times out.
type watchdog struct {
	ticks atomic.Int64
	done  chan struct{}
}

func startWatchdog(test string) *watchdog {
	w := &watchdog{done: make(chan struct{})}
	go func() {
		last, still := int64(0), time.Duration(0)
		for still < maxStandstill {
			select {
			case <-w.done:
				return
			case <-time.After(time.Second):
				still += time.Second
			}
			if now := w.ticks.Load(); now != last {
				last, still = now, 0
			}
		}
		debug.SetTraceback("all")
		panic(fmt.Sprintf("%s: virtual time has stood still for %v: "+
			"a goroutine waits for a mutex whose holder sleeps, or retries without a pause", test, maxStandstill))
	}()
	return w
}

// tick shows the watchdog that virtual time advances, until ctx ends. It runs inside the bubble.
func (w *watchdog) tick(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
			w.ticks.Add(1)
		}
	}
}

func (w *watchdog) stop() { close(w.done) }
