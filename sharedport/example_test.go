package sharedport_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/sharedport"
)

// This example runs two groups of one member each. In a cluster, each process sets Seeds instead of Single, to the
// addresses of the shared ports.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "shards")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	port, err := sharedport.Listen("127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	defer port.Close()

	for _, group := range []string{"users", "orders"} {
		cfg := port.Config(group, muster.Config{DataDir: filepath.Join(dir, group), Single: true})
		node, err := muster.Start(ctx, cfg, &mustertest.Journal{})
		if err != nil {
			log.Fatal(err)
		}
		defer node.Close()
		if err := node.Ready(ctx); err != nil {
			log.Fatal(err)
		}
		fmt.Println(node.Status().Cluster, "uses the shared port:", node.PeerAddr() == port.Addr())
	}
	// Output:
	// users uses the shared port: true
	// orders uses the shared port: true
}
