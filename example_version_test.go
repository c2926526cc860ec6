package muster_test

import (
	"context"
	"fmt"
	"log"

	"github.com/musterhq/muster"
)

// Version 2 of a program has a new command. It uses the command only after all members have been
// upgraded.
func ExampleNode_RequireVersion() {
	ctx := context.Background()
	node, remove := startAlone(muster.Config{AppVersion: 2})
	defer remove()
	fmt.Println("required:", node.RequiredVersion())

	supported, err := node.SupportedVersion(ctx)
	if err != nil {
		log.Fatal(err) // a member is down
	}
	if err := node.RequireVersion(ctx, supported); err != nil {
		log.Fatal(err)
	}
	fmt.Println("required:", node.RequiredVersion())

	if node.RequiredVersion() >= 2 {
		fmt.Println(node.Propose(ctx, []byte("a command of version 2")))
	}
	// Output:
	// required: 0
	// required: 2
	// a command of version 2 <nil>
}
