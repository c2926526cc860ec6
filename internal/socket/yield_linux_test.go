package socket

import (
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

// connect returns the two ends of a TCP connection.
func connect(t *testing.T) (a, b net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if a, err = net.Dial("tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if b, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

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
