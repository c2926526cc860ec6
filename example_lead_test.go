package muster_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/statemachine"
)

// register is a state machine that holds the last command.
type register struct{ value []byte }

func (r *register) Apply(command []byte) statemachine.Result {
	r.value = append(r.value[:0], command...)
	return string(r.value)
}
func (r *register) Save(w io.Writer) error        { _, err := w.Write(r.value); return err }
func (r *register) Load(in io.Reader) (err error) { r.value, err = io.ReadAll(in); return err }

// startAlone starts a cluster of one member, and returns a function that deletes it.
func startAlone(cfg muster.Config) (*muster.Node, func()) {
	dir, err := os.MkdirTemp("", "muster")
	if err != nil {
		log.Fatal(err)
	}
	cfg.Name, cfg.DataDir, cfg.PeerListen, cfg.Single = "a", dir, "127.0.0.1:0", true
	node, err := muster.Start(context.Background(), cfg, statemachine.InMemory(&register{}))
	if err == nil {
		err = node.Ready(context.Background())
	}
	if err != nil {
		log.Fatal(err)
	}
	return node, func() { node.Close(); os.RemoveAll(dir) }
}

func ExampleNode_Lead() {
	node, remove := startAlone(muster.Config{})
	defer remove()

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	err := node.Lead(ctx, func(ctx context.Context, _ uint64) {
		// With this context, the command is applied in this term or never.
		fmt.Println(node.Propose(ctx, []byte("job 1 goes to worker 7")))
		stop() // a real program would continue until ctx ends
	})
	fmt.Println(err)
	// Output:
	// job 1 goes to worker 7 <nil>
	// context canceled
}

func ExampleRequestMux() {
	var mux muster.RequestMux
	node, remove := startAlone(muster.Config{Answer: mux.Answer})
	defer remove()

	const greeting = 'g'
	mux.Handle(greeting, func(_ context.Context, _ cluster.NodeID, name []byte) ([]byte, error) {
		return fmt.Appendf(nil, "hello, %s", name), nil
	})
	response, err := node.Ask(context.Background(), node.Status().Leader, append([]byte{greeting}, "world"...))
	fmt.Println(string(response), err)
	// Output: hello, world <nil>
}
