package main

import (
	"os"
	"path/filepath"
	"time"
)

const (
	e3Before = 5
	e3Keys   = 20
	e3Apart  = 3 * time.Second // time between the starts of two nodes
)

// e3 runs a scenario on the members a, b and c: stop c, write 20 keys, stop all members,
// wipe b, and restart only b and c. The scenario runs twice, once for each order of
// starting b and c.
func (st *runner) e3(dir string) {
	st.e3Round(filepath.Join(dir, "1"), "c", "b")
	st.close()
	st.nodes = nil
	clear(st.seen)
	st.did("all of that once more, with another order at the end")
	st.e3Round(filepath.Join(dir, "2"), "b", "c")
	st.end("unavailable while the keys could not be there, and complete once a was back")
}

// e3Round runs the scenario once and starts b and c in the given order.
func (st *runner) e3Round(dir string, order ...string) {
	st.must(os.Mkdir(dir, 0o755))
	id := st.startThree(dir)
	a, b, c := st.nodes[0], st.nodes[1], st.nodes[2]
	st.fill("before", e3Before, a, b, c)
	st.did("write %d keys", e3Before)
	c.stop()
	st.did("stop c")
	st.fill("k", e3Keys, a, b)
	st.did("write %d more keys through a and b; each is acknowledged", e3Keys)
	st.stopAll()
	st.must(b.Wipe())
	st.did("wipe the disk of b; start %s, and %v later %s, with unchanged flags; a stays down", order[0], e3Apart, order[1])
	first, second := b, c
	if order[0] == "c" {
		first, second = c, b
	}
	st.must(first.Start())
	st.pause(e3Apart)
	st.must(second.Start())
	faults := len(st.faults)
	st.repeat(st.watching, func() { st.checkWiped(id, e3Keys, true, b, c) })
	if len(st.faults) == faults {
		st.saw("neither b nor c answered a linearizable read in %v", st.watching)
	}
	text, _ := st.why(b)
	st.reportWhy(b, text)

	st.must(a.Start())
	st.did("start a again, whose disk nobody touched")
	all := false
	for end := time.Now().Add(timeout); !all && time.Now().Before(end); st.pause(250 * time.Millisecond) {
		st.checkWiped(id, e3Keys, false, b, c)
		all = st.serves(a) && st.serves(c)
		if st.hasExited(a) || st.hasExited(c) {
			break
		}
		if len(st.faults) > faults && time.Since(end.Add(-timeout)) > st.settling {
			break // the result is known; waiting longer would not change it
		}
	}
	if all {
		st.saw("a and c answer linearizable reads with every acknowledged key")
	} else {
		st.fault("with all three up, a and c do not serve every acknowledged key")
		for _, n := range []*node{a, c} {
			if keys, err := n.keys(st.ctx, true); err == nil {
				st.saw("%s has %d of the %d keys (a serializable read of its own data)", n.Name, count(keys, "k", e3Keys)+count(keys, "before", e3Before), e3Keys+e3Before)
			}
		}
	}
}

// serves reports whether the node answers a linearizable read with all keys.
func (st *runner) serves(n *node) bool {
	keys, err := n.keys(st.ctx, false)
	if err != nil {
		return false
	}
	there := count(keys, "k", e3Keys) + count(keys, "before", e3Before)
	if there < e3Keys+e3Before {
		st.saw("%s answers a linearizable read with %d of the %d keys, though all three are up", n.Name, there, e3Keys+e3Before)
	}
	return there == e3Keys+e3Before
}
