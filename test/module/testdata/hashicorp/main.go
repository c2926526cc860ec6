// This program runs a state machine of hashicorp/raft on muster.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/hashicorp/raft"
	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cfg := muster.Config{Name: "n1", DataDir: "data", PeerListen: "127.0.0.1:0", Single: true}
	node, err := muster.Start(ctx, cfg, hashicorp.NewMachine(new(raft.MockFSM), nil))
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	if err := node.Ready(ctx); err != nil {
		log.Fatal(err)
	}
	result, err := hashicorp.Apply(ctx, node, []byte("command"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("the FSM applied index", result.Index)
}
