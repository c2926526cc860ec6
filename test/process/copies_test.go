package process

import (
	"context"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// The leader stops first, so its successor writes an entry that it lacks.
func TestSiteStartsWithTheMemberThatStoppedFirst(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 3)
	startWithWitness(t, testproc.Muster(t), ms)
	first := leader(t, ms[:2])
	first.command("backup", "set", "--to", t.TempDir(), "--max-loss", "1s")
	first.command("backup", "now") // the first backup would go on during the shutdown
	c := dial(t, first)
	if _, err := c.Grant(t.Context(), 600); err != nil {
		t.Fatal(err)
	}
	put(t, c, "key", "value")
	for _, m := range []*member{first, follower(ms[:2], first), ms[2]} {
		m.term()
		time.Sleep(2 * time.Second)
	}
	first.start()
	ms[2].start()
	ready(t, first)
	if got := get(t, dial(t, first), "key"); got != "value" {
		t.Errorf("got %q", got)
	}
}

func TestWriteIsInvisibleWithoutMinCopies(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	l := leader(t, ms)
	l.command("policy", "set", "min-copies=3")
	c, lost := dial(t, l), follower(ms, l)
	put(t, c, "key", "three copies")
	lost.Signal(syscall.SIGSTOP)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if _, err := c.Put(ctx, "key", "two copies"); err == nil {
		t.Fatal("the put was acknowledged")
	}
	if got, why := get(t, c, "key"), l.why(); got != "three copies" || !strings.Contains(why, "writes are refused") {
		t.Errorf("got %q; the leader says: %s", got, why)
	}
	l.command("policy", "set", "min-copies=2")
	if got := get(t, c, "key"); got != "two copies" {
		t.Errorf("with min-copies=2: got %q", got)
	}
	lost.Kill()
}
