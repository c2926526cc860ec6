package server

import (
	"context"
	"fmt"
	"io"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/statemachine"
)

// Two of three members have tracing on, so at least one of the two writes is forwarded.
func TestTraceOfWriteHasSpansOfOtherMembers(t *testing.T) {
	c := startCollector(t)
	on := Tracing{Enabled: true, Address: c.addr}
	x := startTrioWith(t, func(i int, c *Config) { c.Tracing = [3]Tracing{on, on, {}}[i] })
	for _, s := range x.servers[:2] {
		self := s.Status().Self.Name
		succeeds(t)(dial(t, s.ClientAddr(), nil).Put(withTraceparent(t, traceparent("01")), "k", "v"))
		put := c.child(t, c.child(t, callerSpan, "etcdserverpb.KV/Put", "service.instance.id="+self), "put")
		propose := c.child(t, put, "propose")
		if leader := propose.attrs["muster.leader"]; leader == "" || propose.attrs["muster.forwarded"] != fmt.Sprint(leader != self) {
			t.Errorf("proposal of %s: %v", self, propose.attrs)
		}
		for _, name := range []string{"n1", "n2"} {
			attrs := []string{"service.instance.id=" + name, "muster.index=" + propose.attrs["muster.index"]}
			write, apply := c.child(t, propose, "write_log", attrs...), c.child(t, propose, "apply", attrs...)
			if write.StartTimeUnixNano < propose.StartTimeUnixNano || apply.StartTimeUnixNano < write.StartTimeUnixNano {
				t.Errorf("spans of %s are out of order:\n%v\n%v\n%v", name, propose, write, apply)
			}
		}
		if replicate, wait := c.child(t, propose, "replicate"), c.child(t, propose, "wait_for_apply"); replicate.EndTimeUnixNano != wait.StartTimeUnixNano {
			t.Errorf("there is a gap between\n%v and\n%v", replicate, wait)
		}
	}
}

// blockedMachine is a state machine that applies no command until release is closed.
type blockedMachine struct {
	statemachine.Memory
	entered, release chan struct{}
}

func (m blockedMachine) Apply([]byte) statemachine.Result {
	close(m.entered)
	<-m.release
	return nil
}

func (blockedMachine) Save(io.Writer) error { return nil }

func TestTracedReadRecordsItsWaitForApply(t *testing.T) {
	m := blockedMachine{entered: make(chan struct{}), release: make(chan struct{})}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cfg := muster.Config{Name: "n1", DataDir: t.TempDir(), PeerListen: "127.0.0.1:0", Single: true}
	private.Options(&cfg).Timeline = new(timeline.Timeline)
	node, err := muster.Start(ctx, cfg, statemachine.InMemory(m))
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	defer close(m.release)
	if err := node.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	var write, read timeline.Request
	go node.Propose(timeline.WithRequest(ctx, &write), []byte("x"))
	<-m.entered
	go node.ReadIndex(timeline.WithRequest(ctx, &read))
	eventually.True(t, "the read is confirmed", func() bool { return read.Confirmed.Load() != nil })
	if r, w := read.Index.Load(), write.Index.Load(); w == 0 || r < w {
		t.Errorf("the read waits for index %d, and the write has index %d", r, w)
	}
}
