package muster_test

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

func ExampleNode_Backup() {
	ctx := context.Background()
	node, remove := startAlone(muster.Config{})
	defer remove()
	if _, err := node.Propose(ctx, []byte("42 orders")); err != nil {
		log.Fatal(err)
	}
	var backup bytes.Buffer // or a file, or an upload
	if _, err := node.Backup(ctx, &backup); err != nil {
		log.Fatal(err)
	}

	// Later, on another machine:
	dir, err := os.MkdirTemp("", "muster")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	if _, err := muster.RestoreFrom(dir, muster.RestoreOptions{Name: "b"}, &backup); err != nil {
		log.Fatal(err)
	}
	state := &register{}
	cfg := muster.Config{Name: "b", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
	restored, err := muster.Start(ctx, cfg, statemachine.InMemory(state))
	if err != nil {
		log.Fatal(err)
	}
	defer restored.Close()
	if err := restored.Ready(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(state.value))
	// Output: 42 orders
}

// Run this on each node of the new cluster, with the same file and with the node's Config.DataDir and Config.Name. Then
// start the nodes as usual.
func ExampleRestoreFrom() {
	f, err := os.Open("/backups/orders")
	if err != nil {
		log.Fatal(err)
	}
	defer f.Close()
	r, err := muster.RestoreFrom("/var/lib/orders", muster.RestoreOptions{Name: "a"}, f)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("restored the state at index", r.Index)
}
