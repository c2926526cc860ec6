package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// timeout limits each wait for an event that a scenario expects.
const timeout = time.Minute

// pace says how long a scenario watches the cluster for failures.
type pace struct {
	watching time.Duration // while members are missing
	settling time.Duration // after the last one has come back
}

// thorough observes the cluster for many election timeouts of both etcd and muster.
var thorough = pace{watching: 12 * time.Second, settling: 20 * time.Second}

// runner runs one scenario.
type runner struct {
	*recorder
	pace
	ctx     context.Context
	sys     system
	binary  string
	nodes   []*node
	cluster *testproc.Cluster // of the nodes; nil before make
}

// aborted is the panic value of a scenario that can't continue.
type aborted struct{ error }

// play runs one scenario and ends all its processes.
func play(ctx context.Context, sys system, binary, name string, p pace, out io.Writer, logs bool) *Scenario {
	st := &runner{recorder: newRecorder(name, out), pace: p, ctx: ctx, sys: sys, binary: binary}
	dir, err := os.MkdirTemp("", "forks-"+string(sys)+"-"+name)
	if err != nil {
		st.verdict(Unplayed, err.Error())
		return st.s
	}
	defer func() { _ = os.RemoveAll(dir) }() // a temporary directory that remains does no harm
	st.run(map[string]func(dir string){"E1": st.e1, "E2": st.e2, "E3": st.e3}[name], dir)
	st.print()
	st.close()
	for _, n := range st.nodes {
		if logs && st.s.Verdict != Right && st.s.Verdict != NotApplicable {
			log := n.Output()
			fmt.Fprintf(out, "--- %s, the end of its log\n%s\n", n.Name, log[max(0, len(log)-4000):])
		}
	}
	return st.s
}

func (st *runner) run(scenario func(dir string), dir string) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case aborted:
			st.verdict(Unplayed, r.Error())
		default:
			panic(r)
		}
	}()
	scenario(dir)
}

// must aborts the scenario if err is not nil.
func (st *runner) must(err error) {
	if err == nil {
		err = st.ctx.Err()
	}
	if err != nil {
		panic(aborted{err})
	}
}

// make prepares n nodes with names, directories and ports. It starts nothing.
func (st *runner) make(dir string, n int) {
	config := testproc.Config{Kind: st.sys.kind(), Program: st.binary}
	var err error
	st.cluster, err = testproc.NewCluster(dir, config, []string{"a", "b", "c", "d", "e", "f"}[:n]...)
	st.must(err)
	for _, m := range st.cluster.Members {
		conn, err := m.Dial()
		st.must(err)
		st.nodes = append(st.nodes, &node{Member: m, conn: conn})
	}
}

// close kills the nodes and closes their connections.
func (st *runner) close() {
	for _, n := range st.nodes {
		_ = n.conn.Close() // the connection is not used any more
	}
	if st.cluster != nil {
		st.cluster.Close()
	}
}

// startThree starts three members with the same list of founders and returns
// the ID of their cluster.
func (st *runner) startThree(dir string) uint64 {
	st.make(dir, 3)
	st.must(st.cluster.Start())
	a := st.nodes[0]
	st.did("start a, b and c, with these flags and the same list on each:\n%s %s", st.sys, strings.Join(a.Args(), " "))
	var id uint64
	for _, n := range st.nodes {
		st.until(n.Name+" serves", func() bool {
			_, err := n.keys(st.ctx, false)
			if err != nil {
				return false
			}
			id, err = n.clusterID(st.ctx)
			return err == nil
		})
	}
	st.saw("one cluster, %x", id)
	return id
}

// until waits until ok returns true, and aborts the scenario after the timeout.
func (st *runner) until(what string, ok func() bool) {
	ctx, cancel := context.WithTimeoutCause(st.ctx, timeout, fmt.Errorf("timed out after %v", timeout))
	defer cancel()
	st.must(eventually.Every(ctx, 100*time.Millisecond, func() error {
		if ok() {
			return nil
		}
		for _, n := range st.nodes {
			if n.ExitCode() == 2 {
				st.must(fmt.Errorf("%s did not start: %s", n.Name, n.exitMessage()))
			}
		}
		return fmt.Errorf("waiting until %s", what)
	}))
}

// repeat calls check repeatedly for the duration d.
func (st *runner) repeat(d time.Duration, check func()) {
	for end := time.Now().Add(d); time.Now().Before(end); st.pause(250 * time.Millisecond) {
		check()
	}
}

func (st *runner) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-st.ctx.Done():
		st.must(st.ctx.Err())
	}
}

// fill writes n keys through the given nodes in turn. It repeats each write
// until it is acknowledged.
func (st *runner) fill(prefix string, n int, through ...*node) {
	for i := range n {
		key := fmt.Sprint(prefix, i)
		next := 0
		st.until("the write of "+key, func() bool {
			next++
			return through[next%len(through)].put(st.ctx, key, "value of "+key) == nil
		})
	}
}

// count returns how many of the n keys with the prefix exist with the right
// values.
func count(keys map[string]string, prefix string, n int) int {
	there := 0
	for i := range n {
		if key := fmt.Sprint(prefix, i); keys[key] == "value of "+key {
			there++
		}
	}
	return there
}

// why runs `muster why` against n and returns the output both as text and parsed. Both
// results are empty if n is an etcd node or is not running.
func (st *runner) why(n *node) (string, []event.Reason) {
	if st.sys != musterSystem || !n.Running() {
		return "", nil
	}
	ctx, cancel := context.WithTimeout(st.ctx, 2*callTimeout)
	defer cancel()
	text, err := command(ctx, ".", st.binary, "why", "--endpoint", n.Client)
	if err != nil {
		return "", nil
	}
	out, err := command(ctx, ".", st.binary, "why", "--endpoint", n.Client, "--output", "json")
	var answer struct{ Reasons []event.Reason }
	if err != nil || json.Unmarshal([]byte(out), &answer) != nil {
		return "", nil
	}
	return text, answer.Reasons
}

// reportWhy adds the output of `muster why` to the report.
func (st *runner) reportWhy(n *node, text string) {
	if text != "" {
		st.saw("`%s why` of %s:\n%s", st.sys, n.Name, text)
	}
}
