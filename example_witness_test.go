package muster_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/statemachine"
)

// Two nodes with data and a witness survive the failure of any one of the three.
func Example_witness() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "muster")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	start := func(cfg muster.Config, machine statemachine.Machine) *muster.Node {
		cfg.DataDir, cfg.PeerListen = filepath.Join(dir, cfg.Name), "127.0.0.1:0"
		node, err := muster.Start(ctx, cfg, machine)
		if err == nil {
			err = node.Ready(ctx)
		}
		if err != nil {
			log.Fatal(err)
		}
		return node
	}

	a := start(muster.Config{Name: "a", Single: true}, statemachine.InMemory(&register{}))
	defer a.Close()
	seeds := []string{a.PeerAddr()}
	b := start(muster.Config{Name: "b", Seeds: seeds, JoinOnly: true}, statemachine.InMemory(&register{}))
	defer b.Close()
	w := start(muster.Config{Name: "w", Seeds: seeds, JoinOnly: true, Role: cluster.Witness}, nil)
	defer w.Close()

	// Wait until all three vote.
	for st := b.Status(); st.Self.Role != cluster.Voter || st.Joint || w.Status().Joint; st = b.Status() {
		time.Sleep(10 * time.Millisecond)
	}

	a.Close()
	fmt.Println(b.Propose(ctx, []byte("written without a")))
	// Output: written without a <nil>
}
