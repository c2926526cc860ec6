package transport

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
)

// A witness may ask for the status, so its requests must not use memory without limit.
func TestPeerThatReadsNoResponsesGetsFewGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, ta, _, _ := asker(t, NewMemory())
		c, _, err := ta.connect(t.Context(), "b:1", wire.ForQuestions, 2)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		before := runtime.NumGoroutine()
		_ = c.SetWriteDeadline(time.Now().Add(time.Second))
		request := wire.AppendQuestion(nil, wire.Question{Number: 1, Body: make([]byte, 4<<10)})
		for i := 0; i < 3000 && err == nil; i++ {
			_, err = c.Write(request)
		}
		synctest.Wait()
		if n := runtime.NumGoroutine() - before; n > 4*maxAnswering {
			t.Errorf("%d goroutines wait to send a response", n)
		}
	})
}
