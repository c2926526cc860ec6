package muster_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// The third command is too large, so the fourth is not applied either.
func ExampleNode_ProposeAll() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "muster")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	state := &register{} // a statemachine.Memory, whose Apply stores and returns the command
	cfg := muster.Config{Name: "a", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true, MaxCommandBytes: 1000}
	node, err := muster.Start(ctx, cfg, statemachine.InMemory(state))
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	outcomes, err := node.ProposeAll(ctx, [][]byte{[]byte("one"), []byte("two"), make([]byte, 2000), []byte("four")})
	fmt.Println("error:", err)
	for i, o := range outcomes {
		switch {
		case o.Err == nil:
			fmt.Println(i, "has the result", o.Result)
		case errors.Is(o.Err, muster.ErrUnknownOutcome):
			fmt.Println(i, "may be applied")
		default:
			fmt.Println(i, "is not applied")
		}
	}
	// Output:
	// error: command too large: 2000 bytes, at most 1000
	// 0 has the result one
	// 1 has the result two
	// 2 is not applied
	// 3 is not applied
}
