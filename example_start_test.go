package muster_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// This starts a cluster of one node. For several nodes, set Config.Seeds instead of Config.Single.
func ExampleStart() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "muster")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	state := &register{} // a statemachine.Memory, whose Apply stores and returns the command
	cfg := muster.Config{Name: "a", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
	node, err := muster.Start(ctx, cfg, statemachine.InMemory(state))
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	if err := node.Ready(ctx); err != nil {
		log.Fatal(err)
	}

	result, err := node.Propose(ctx, []byte("hello"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(result)
	// Output: hello
}
