package muster_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
)

// A token is all that a cluster needs for mutual TLS between its members.
func ExampleNewToken() {
	dir, err := os.MkdirTemp("", "muster")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	token := muster.NewToken(0) // once; give the same token to every node
	ctx := context.Background()
	cfg := muster.Config{Name: "a", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true, Token: token}
	node, err := muster.Start(ctx, cfg, new(mustertest.Journal))
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	if err := node.Ready(ctx); err != nil {
		log.Fatal(err)
	}

	trust, err := node.Authority().Sync(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("authorities:", len(trust.Authorities), "tokens:", len(trust.Tokens))
	// Output: authorities: 1 tokens: 1
}
