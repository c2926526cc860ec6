package typed_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/typed"
)

// Stock is the replicated state.
type Stock struct{ Items map[string]int }

// Change is a command.
type Change struct {
	Item string
	By   int
}

var ErrSoldOut = errors.New("sold out")

// Apply applies a change, and returns how many of the item are left.
func (s *Stock) Apply(c Change, _ typed.Info) (int, error) {
	if s.Items[c.Item]+c.By < 0 {
		return 0, fmt.Errorf("%s: %w", c.Item, ErrSoldOut)
	}
	s.Items[c.Item] += c.By
	return s.Items[c.Item], nil
}

func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "stock")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	// A cluster of three has Seeds instead of Single.
	cfg := muster.Config{Name: "n1", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
	stock, err := typed.Start(ctx, cfg, (*Stock).Apply, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer stock.Node().Close()

	fmt.Println(stock.Submit(ctx, Change{"tea", 3}))
	_, err = stock.Submit(ctx, Change{"tea", -5})
	fmt.Println(err, errors.Is(err, ErrSoldOut), errors.Is(err, typed.ErrRejected))

	if err := stock.Read(ctx, func(s *Stock) { fmt.Println(s.Items) }); err != nil {
		log.Fatal(err)
	}
	// Output:
	// 3 <nil>
	// tea: sold out true true
	// map[tea:3]
}

// startStock starts a cluster of one member, as the package's example does.
func startStock() (stock *typed.Replica[Stock, Change, int], stop func()) {
	dir, err := os.MkdirTemp("", "stock")
	if err == nil {
		cfg := muster.Config{Name: "n1", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
		stock, err = typed.Start(context.Background(), cfg, (*Stock).Apply, nil)
	}
	if err != nil {
		log.Fatal(err)
	}
	return stock, func() { stock.Node().Close(); os.RemoveAll(dir) }
}

func ExampleReplica_SubmitOnce() {
	ctx := context.Background()
	stock, stop := startStock()
	defer stop()

	fmt.Println(stock.SubmitOnce(ctx, "delivery 17", Change{"tea", 10}))
	fmt.Println(stock.SubmitOnce(ctx, "delivery 17", Change{"tea", 10})) // a client repeats its request
	fmt.Println(stock.SubmitOnce(ctx, "delivery 17", Change{"tea", 99}))
	// Output:
	// 10 <nil>
	// 10 <nil>
	// 0 the idempotency key was used for a different command
}

// The leader, and no other member, orders tea whenever little is left.
func ExampleReplica_Wait() {
	ctx := context.Background()
	stock, stop := startStock()
	defer stop()

	go stock.Node().Lead(ctx, func(ctx context.Context, _ uint64) {
		for stock.Wait(ctx, func(s *Stock) bool { return s.Items["tea"] < 5 }) == nil {
			if _, err := stock.Submit(ctx, Change{"tea", 20}); err != nil {
				return // the term is over
			}
		}
	})

	if err := stock.Wait(ctx, func(s *Stock) bool { return s.Items["tea"] > 0 }); err != nil {
		log.Fatal(err)
	}
	fmt.Println(stock.Submit(ctx, Change{"tea", -1}))
	// Output: 19 <nil>
}

// A member keeps a copy of the stock up to date, without reading the whole state after each command.
func ExampleReplica_Changes() {
	ctx := context.Background()
	stock, stop := startStock()
	defer stop()
	stock.Submit(ctx, Change{"tea", 3})

	var items map[string]int
	for change, err := range stock.Changes(ctx, func(s *Stock) { items = maps.Clone(s.Items) }) {
		if err != nil {
			log.Fatal(err)
		}
		if !change.Reloaded && change.Err == nil {
			items[change.Command.Item] = change.Result
		}
		if fmt.Println(items); items["tea"] == 1 {
			break
		}
		stock.Submit(ctx, Change{"tea", -1})
	}
	// Output:
	// map[tea:3]
	// map[tea:2]
	// map[tea:1]
}

// A command that the apply function rejects doesn't keep the later ones from being applied.
func ExampleReplica_SubmitAll() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "stock")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	cfg := muster.Config{Name: "n1", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
	stock, err := typed.Start(ctx, cfg, (*Stock).Apply, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer stock.Node().Close()

	outcomes, err := stock.SubmitAll(ctx, []Change{{"tea", 3}, {"tea", -5}, {"tea", -1}})
	if err != nil && !errors.Is(err, typed.ErrRejected) {
		log.Fatal(err) // the outcomes say which commands were applied
	}
	for _, o := range outcomes {
		fmt.Println(o.Result, o.Err)
	}
	// Output:
	// 3 <nil>
	// 0 tea: sold out
	// 2 <nil>
}
