package hashicorp_test

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// strictFSM panics on a command that it doesn't know, as most FSMs do.
type strictFSM struct {
	raft.MockFSM
}

func (f *strictFSM) Apply(l *raft.Log) any {
	if string(l.Data) != "known" {
		panic("unknown command " + string(l.Data))
	}
	return f.MockFSM.Apply(l)
}

// The muster command re-forms the cluster of an FSM, and gives it no command of the etcd server.
func TestFSMStartsAfterRecoverQuorum(t *testing.T) {
	depth.Slow(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	run := func(program string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Dir = ".."
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
		}
	}
	program, dir := filepath.Join(t.TempDir(), "muster"), t.TempDir()
	run("go", "build", "-o", program, "./cmd/muster")
	start := func(name string, fsm raft.FSM, seeds ...string) *muster.Node {
		t.Helper()
		node, err := muster.Start(t.Context(), muster.Config{
			Name: name, DataDir: filepath.Join(dir, name), PeerListen: "127.0.0.1:0",
			Single: len(seeds) == 0, JoinOnly: len(seeds) > 0, Seeds: seeds,
			HeartbeatInterval: 20 * time.Millisecond, ElectionTimeout: 200 * time.Millisecond,
		}, hashicorp.NewMachine(fsm, nil))
		must(err)
		t.Cleanup(func() { node.Close() })
		must(node.Ready(t.Context()))
		return node
	}
	a := start("a", &strictFSM{})
	b, c := start("b", &strictFSM{}, a.PeerAddr()), start("c", &strictFSM{}, a.PeerAddr())
	must(a.WaitForVoters(t.Context(), 3))
	_, err := hashicorp.Apply(t.Context(), a, []byte("known"))
	must(err)
	for _, node := range []*muster.Node{b, c, a} {
		must(node.Close())
	}

	run(program, "recover", "quorum", "--data-dir", filepath.Join(dir, "a"), "--yes")
	fsm := &strictFSM{}
	_, err = hashicorp.Apply(t.Context(), start("a", fsm), []byte("known"))
	if must(err); len(fsm.Logs()) != 2 {
		t.Errorf("the FSM has got %q", fsm.Logs())
	}
}
