package scenario_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// reJournal replaces a node's directory by a backup that holds one command.
func reJournal(t *testing.T, c *mustertest.Cluster, name, command string) {
	t.Helper()
	if err := os.RemoveAll(c.Dir(name)); err != nil {
		t.Fatal(err)
	}
	write := func(dir string) (muster.ImportedState, error) {
		j := &mustertest.Journal{}
		_, err := j.Open(t.TempDir())
		defer j.Close()
		_, applyErr := j.Apply(5, []statemachine.Entry{{Index: 5, Command: []byte(command)}})
		return muster.ImportedState{Index: 5}, errors.Join(err, applyErr, j.Checkpoint(dir))
	}
	_, err := muster.RestoreFrom(c.Dir(name), muster.RestoreOptions{Name: name, Import: write}, nil)
	if err != nil {
		t.Fatal(err)
	}
}

// Without RestoreOptions.Source, the library compares backups by their files.
func TestRestoreOnEveryNode(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{})
		for _, node := range [][2]string{{"n1", "monday"}, {"n2", "monday"}, {"n3", "tuesday"}} {
			reJournal(t, c, node[0], node[1])
			c.Start(node[0])
			time.Sleep(time.Minute)
		}
		for _, name := range []string{"n1", "n2", "n3"} {
			if m := c.Member(name); !why(m, "conflict_snapshots_differ") {
				t.Fatalf("%s reports %v", name, m.Why())
			}
		}
		c.Crash("n3")
		reJournal(t, c, "n3", "monday")
		c.Start("n3")
		c.Ready(t.Context())
		if got := voters(c.Member("n3")); len(got) != 3 {
			t.Errorf("the voters are %v, want all three", got)
		}
		propose(t, c.Member("n3"), "after")
		c.Agree(t.Context())
		checkAppliedOnce(t, c, "monday", "after")
	})
}
