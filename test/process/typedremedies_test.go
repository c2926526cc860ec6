package process

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// A program that this library refuses adds the tag and the method that the error names. It then serves beside its
// former version, and each version loads the snapshots of the other.
func TestTypedProgramWithRemediesServesBesideItsFormerVersion(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	current, released := buildProgram(t, ".", "typedremedies"), buildProgram(t, releasedSource(t), "typedremedies")
	c := &keysCluster{t: t, members: testproc.Founders(t, 3, testproc.Config{}).Members}
	count := 0
	useAll := func() {
		for i := range c.members {
			count++
			c.await(i, fmt.Sprint("/add?", count), fmt.Sprint(count, " <nil>"))
			c.await(i, "/snapshot", "<nil>")
		}
		time.Sleep(500 * time.Millisecond) // ten comparisons of the states
		for i := range c.members {
			c.await(i, "/why", "[]")
		}
	}
	wantRefusal := func(version string, texts ...string) {
		m := c.members[0]
		m.Kill()
		out, err := exec.CommandContext(t.Context(), current, m.Dir, m.Client, m.Peer, testproc.Seeds(c.members), version).CombinedOutput()
		for _, text := range texts {
			if err == nil || !strings.Contains(string(out), text) {
				t.Errorf("%s: got %v and %s, want %q", version, err, out, text)
			}
		}
	}

	c.run(released, "former", "", 0, 1, 2)
	useAll()
	wantRefusal("former", "former.Cache is tagged", "former.History.values is a container", "the method Hash() uint64")
	wantRefusal("renamed", "History[].Count: the data has this field", "Options.Migration")
	for i := range c.members {
		c.run(current, "remedied", "", i)
		useAll()
	}
	c.run(released, "former", "", 1)
	useAll()
}
