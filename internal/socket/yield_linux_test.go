package socket

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

// If Yield only called runtime.Gosched, the reading goroutine would run only after thousands of calls.
func TestYieldLetsAReaderRun(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	a, b := connect(t)
	const rounds = 21
	var received atomic.Int64
	var reader sync.WaitGroup
	defer reader.Wait()
	defer a.Close()
	reader.Go(func() {
		for buf := make([]byte, 1); ; received.Add(1) {
			if _, err := b.Read(buf); err != nil {
				return
			}
		}
	})
	slow := 0
	for round := range int64(rounds) {
		if _, err := a.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}
		calls := 0
		for ; received.Load() == round; calls++ {
			Yield()
		}
		if calls > 10 {
			slow++
		}
	}
	if slow > rounds/2 {
		t.Errorf("in %d of %d rounds, the reader has waited for more than ten calls", slow, rounds)
	}
}
