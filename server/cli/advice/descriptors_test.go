package advice

import (
	"context"
	"io"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/wait"
)

var descriptorAdvice = []adviceCase{
	{"DescriptorsForClients", "n1", func(w *world) { w.flood("n1:2379", 150) }, steps{
		"close the connections": func(w *world) { w.lister.stop() },
		"raise the limit":       raiseLimit,
	}},
	{"DescriptorsForPeers", "n1", func(w *world) { w.flood("n1:2380", 30) }, steps{
		"stop the program": func(w *world) { w.lister.stop() },
		"raise the limit":  raiseLimit,
	}},
	{"DescriptorsExhausted", "n1", runsOutOfDescriptors, steps{"raise the limit": raiseLimit}},
}

func (w *world) limitDescriptors(name string, limit int) {
	w.host(name).files = descriptors.New(func() int { return limit })
}

func raiseLimit(w *world) {
	w.limitDescriptors("n1", 65536)
	w.join("n1")
}

// flood founds n1 with a low limit, and keeps n silent connections to addr open until w.lister is stopped.
func (w *world) flood(addr string, n int) {
	w.limitDescriptors("n1", 256)
	w.found("n1")
	ctx, cancel := context.WithCancel(w.t.Context())
	w.lister.stop = cancel
	for range n {
		go func() {
			for wait.Sleep(ctx, time.Second) == nil {
				if c, err := w.net.Node("operator").Dial(ctx, addr); err == nil {
					stop := context.AfterFunc(ctx, func() { c.Close() })
					io.Copy(io.Discard, c)
					stop()
					c.Close()
				}
			}
		}()
	}
}

// runsOutOfDescriptors acts as if other code in n1's first process had used up all file descriptors.
func runsOutOfDescriptors(w *world) {
	w.limitDescriptors("n1", 256)
	w.found("n1")
	pool := w.host("n1").files
	go func() {
		for wait.Sleep(w.t.Context(), time.Second) == nil {
			pool.Relieve(syscall.EMFILE)
		}
	}()
}
