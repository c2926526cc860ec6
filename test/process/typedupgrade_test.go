package process

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	poll "github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// typedCluster is a cluster of the program typedmember, whose members may use this library or the released one. Members
// 0 to 2 are its founders, and member 3 is a read replica.
type typedCluster struct {
	t                 *testing.T
	current, released string // the programs
	members           []*testproc.Member
	count             int // how often the word "a" was counted
}

const (
	typedFounders, typedReplica = 3, 3
	typedFeature                = "muster/typed-format-2"
)

func newTypedCluster(t *testing.T) *typedCluster {
	return &typedCluster{
		t:        t,
		current:  buildProgram(t, ".", "typedmember"),
		released: buildProgram(t, releasedSource(t), "typedmember"),
		members:  testproc.Founders(t, typedFounders+1, testproc.Config{}).Members,
	}
}

// run starts or restarts members with the given program.
func (c *typedCluster) run(program string, indexes ...int) {
	for _, i := range indexes {
		m := c.members[i]
		m.Kill()
		m.Program = program
		if err := m.Run(m.Dir, m.Client, m.Peer, testproc.Seeds(c.members[:typedFounders])); err != nil {
			c.t.Fatal(err)
		}
	}
}

// get repeats a request to member i until the response contains want, and returns that response.
func (c *typedCluster) get(i int, path, want string) string {
	c.t.Helper()
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	var got []byte
	poll.NoError(c.t, path, func() error {
		resp, err := client.Get(c.members[i].ClientURL() + path)
		if err != nil {
			return errors.Join(err, c.members[i].Alive())
		}
		defer resp.Body.Close()
		if got, _ = io.ReadAll(resp.Body); !strings.Contains(string(got), want) {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
	return string(got)
}

// use submits commands through the given members, repeats earlier ones, and checks that each member then writes a
// snapshot in the given format. Finally it compares the members' hashes.
func (c *typedCluster) use(format int, indexes ...int) {
	c.t.Helper()
	for _, i := range indexes {
		c.count++
		for _, n := range []int{c.count, max(1, c.count-4), 1} { // the earlier outcomes are in a snapshot
			c.get(i, fmt.Sprint("/a?", n), fmt.Sprint([]int{n}))
			c.get(i, fmt.Sprint("/bad?bad", n), "bad word")
		}
		c.get(i, "/backup", fmt.Sprintf("format [%d] <nil>", format))
	}
	hash := c.get(indexes[0], "/hash", " <nil>")
	for _, i := range indexes[1:] {
		if got := c.get(i, "/hash", " <nil>"); got != hash {
			c.t.Fatalf("member %d has the hash %s, but member %d has %s", i, got, indexes[0], hash)
		}
	}
}

// A program with package typed serves beside the same program with a released library, and can go back to it.
func TestTypedRollingUpgrade(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	c := newTypedCluster(t)
	c.run(c.released, 0, 1, 2)
	c.get(0, "/first", "<nil>") // 0.6.0 requires format 2 at the first command
	for i := range typedFounders {
		c.get(i, "/features", typedFeature)
	}
	c.use(2, 0, 1, 2)
	c.run(c.current, 0)
	c.use(2, 0, 1, 2)
	c.run(c.current, 1, 2)
	c.use(2, 0, 1, 2)
	c.run(c.released, 2)
	c.use(2, 0, 1, 2)

	c.get(0, "/raw?raw", "[1]")
	c.get(0, "/backup", "<nil>")
	c.run(c.released, 0, 1)
	c.use(2, 0, 1, 2)
}

// A cluster that muster 0.3.0 has founded still writes JSON under 0.6.0. This library writes format 2 at once, and 0.6.0
// must read that even before the cluster requires the format. A leader with this library would require it, so the read
// replica is upgraded first.
func TestTypedClusterWithJSONIsUpgradedAndDowngraded(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	c := newTypedCluster(t)
	c.run(c.released, 0, 1, 2, typedReplica)
	c.get(0, "/json", "<nil>")
	c.use(1, 0, 1, 2, typedReplica)

	// The replica loads its own snapshot in format 1, and applies JSON that the others submit.
	c.run(c.current, typedReplica)
	c.use(1, 0, 1, 2)
	c.get(typedReplica, "/hash", c.get(0, "/hash", " <nil>"))
	c.get(typedReplica, "/backup", "format [2] <nil>")

	// After a downgrade, it loads the snapshot in format 2.
	c.run(c.released, typedReplica)
	c.get(typedReplica, "/hash", c.get(0, "/hash", " <nil>"))

	// The others change to format 2 at the first command in that format, and so can save a value that JSON would change.
	c.run(c.current, typedReplica)
	c.get(typedReplica, "/raw?raw", "[1]")
	c.use(2, 0, 1, 2, typedReplica)
	if got := c.get(0, "/features", "["); strings.Contains(got, typedFeature) {
		t.Fatalf("the cluster requires %s already", got)
	}

	for _, program := range []string{c.current, c.released} {
		for i := range c.members {
			c.run(program, i)
			c.use(2, 0, 1, 2, typedReplica)
		}
	}
	c.get(0, "/raw?last", "[2]")
}
