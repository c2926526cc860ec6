package hashicorp_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/hashicorp"
)

func TestGuideCompilesAndMapsEveryCall(t *testing.T) {
	guide, err := os.ReadFile("../docs/library/hashicorp-raft.md")
	check(t, err)
	source, err := os.ReadFile("guide_test.go")
	check(t, err)
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(guide), -1) {
		if !strings.Contains(string(source), block[1]) {
			t.Errorf("this file lacks the guide's code:\n%s", block[1])
		}
	}
	for method := range reflect.TypeFor[*raft.Raft]().Methods() {
		if !regexp.MustCompile("\n\\|[^|\n]*`" + method.Name + "`").Match(guide) {
			t.Errorf("no table of the guide has Raft.%s", method.Name)
		}
	}
}

var _, _ = start, move // only compiled

func start(ctx context.Context, name, addr, token string, seeds []string, fsm raft.FSM) (
	*muster.Node, *hashicorp.Raft, error,
) {
	cfg := muster.Config{Name: name, DataDir: "data/muster", PeerListen: addr, Seeds: seeds, Token: token}
	node, err := muster.Start(ctx, cfg, hashicorp.NewMachine(fsm, nil))
	if err != nil {
		return nil, nil, err
	}
	return node, hashicorp.NewRaft(node), nil
}

func allocate(ctx context.Context, r *hashicorp.Raft, mu *sync.Mutex, highest func() int) (int, error) {
	mu.Lock()
	defer mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	ctx, err := r.Barrier(ctx) // raft.ErrNotLeader on a follower
	if err != nil {
		return 0, err
	}
	id := highest() + 1 // reads the FSM
	_, err = r.Apply(ctx, fmt.Append(nil, id))
	return id, err
}

func move() {
	if len(os.Args) > 1 && os.Args[1] == "move" {
		if err := hashicorp.Command(context.Background(), os.Args[2:], os.Stdout); err != nil {
			log.Fatal(err)
		}
		os.Exit(0)
	}
}

func awaitVoters(ctx context.Context, node *muster.Node, voters int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return node.WaitForVoters(ctx, voters) // the error says what is missing
}

// gossip returns the peer addresses of the live nodes, for example from their Serf tags.
type gossip func() []string

func (g gossip) String() string { return "gossip" }

func (g gossip) Find(ctx context.Context, _ string, report func([]string, error)) {
	for ctx.Err() == nil {
		report(g(), nil)
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

func discover(cfg *muster.Config, peers gossip, bootstrapExpect int) {
	cfg.Discovery, cfg.Expect = []discovery.Provider{peers}, bootstrapExpect
}
