// Package bubble runs a test in virtual time, in a testing/synctest bubble.
//
// Package servertest builds on it, and adds hosts with in-memory disks. Use [Loopback] instead for single-machine tests
// that need real files, and inside package server, where importing servertest would cause a cycle.
package bubble

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// Run is like [synctest.Test] for code that has network connections. After the cleanups of the test, it gives
// the remaining goroutines a minute to end. It ends the process with all stacks if virtual time stands still.
func Run(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	startSignalLoop()
	watch := startWatchdog(t.Name())
	defer watch.stop()
	synctest.Test(t, func(t *testing.T) {
		ticking, stopTicking := context.WithCancel(context.Background())
		go watch.tick(ticking)
		t.Cleanup(func() {
			time.Sleep(time.Minute) // goroutines of closed connections may still wait for timers
			stopTicking()
		})
		test(t)
	})
}

// startSignalLoop starts the background goroutines of os/signal. They never exit, so they must be started outside any
// synctest bubble.
var startSignalLoop = sync.OnceFunc(func() {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGTERM)
	signal.Stop(c)
})
