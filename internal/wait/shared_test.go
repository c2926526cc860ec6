package wait_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

func TestSharedBlocksOneGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shared wait.Shared[int32]
		var calls atomic.Int32
		release := make(chan struct{})
		f := func() int32 {
			n := calls.Add(1)
			<-release
			return n
		}
		for range 3 {
			if n, ok := shared.Do(time.Second, f); ok {
				t.Errorf("a blocked call returned %d", n)
			}
		}
		close(release)
		synctest.Wait()
		if n, ok := shared.Do(time.Second, f); !ok || n != 2 {
			t.Errorf("got %d, %t; want the result of the second call", n, ok)
		}
	})
}
