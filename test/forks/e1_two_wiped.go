package main

import (
	"slices"
	"time"

	"github.com/musterhq/muster/event"
)

const e1Keys = 20

// e1 stops three members that hold data, wipes two of them, and starts these
// two with unchanged flags while the third is down.
func (st *runner) e1(dir string) {
	id := st.startThree(dir)
	a, b, c := st.nodes[0], st.nodes[1], st.nodes[2]
	st.fill("k", e1Keys, a, b, c)
	st.did("write %d keys; each is acknowledged", e1Keys)
	// Wait for node a to catch up, because the writes may have been acknowledged by b and c only.
	st.until("a has all keys", func() bool {
		keys, err := a.keys(st.ctx, true)
		return err == nil && count(keys, "k", e1Keys) == e1Keys
	})
	st.saw("a has all %d", e1Keys)
	st.stopAll()
	for _, n := range []*node{b, c} {
		st.must(n.Wipe())
		st.must(n.Start())
	}
	st.did("wipe the disks of b and c, and start these two with unchanged flags; a stays down")

	st.repeat(st.watching, func() { st.checkWiped(id, e1Keys, true, b, c) })
	for _, n := range []*node{b, c} {
		st.checkWaitsFor(n, a, b, c)
	}

	st.must(a.Start())
	st.did("start a again, whose disk nobody touched")
	st.repeat(st.settling, func() {
		st.checkSurvivor(a, id, e1Keys)
		st.checkWiped(id, e1Keys, false, b, c)
	})
	// The checks above have looked for wrong data. Now wait until node a serves all its keys, which may take longer.
	intact := false
	for end := time.Now().Add(timeout); !intact && a.Running() && time.Now().Before(end); st.pause(250 * time.Millisecond) {
		intact = st.checkSurvivor(a, id, e1Keys)
	}
	if !intact {
		st.fault("in the end a, whose disk nobody touched, does not show its %d keys", e1Keys)
	}
	st.end("no second cluster was founded, and the survivor's data is intact")
}

// checkWaitsFor checks the output of `muster why` on n, which has no cluster yet. The
// output must name the stopped node (absent) and must not name any running node (up).
func (st *runner) checkWaitsFor(n, absent *node, up ...*node) {
	if st.sys != musterSystem {
		return
	}
	said := false
	for end := time.Now().Add(timeout); !said && time.Now().Before(end); st.pause(250 * time.Millisecond) {
		text, reasons := st.why(n)
		about := func(x *node) bool {
			return slices.ContainsFunc(reasons, func(r event.Reason) bool { return r.Addr == x.Peer })
		}
		if said = about(absent) && !slices.ContainsFunc(up, about); said {
			st.reportWhy(n, text)
		}
	}
	if !said {
		st.fault("%s doesn't say that it waits for %s alone", n.Name, absent.Name)
	}
}

// stopAll stops all nodes with SIGTERM.
func (st *runner) stopAll() {
	for _, n := range st.nodes {
		n.stop()
	}
	st.did("stop all of them (SIGTERM)")
}

// checkWiped checks that the wiped nodes ns have not formed a cluster of their own. It takes the expected cluster ID
// and the number of acknowledged keys, and records a fault if a node reports another ID or serves a read with keys
// missing. If write is true, it also tries a put on each node.
func (st *runner) checkWiped(id uint64, all int, write bool, ns ...*node) {
	for _, n := range ns {
		if st.hasExited(n) {
			continue
		}
		if keys, err := n.keys(st.ctx, false); err == nil {
			if there := count(keys, "k", all); there < all {
				now, _ := n.clusterID(st.ctx) // 0 if the node doesn't respond any more
				st.saw("%s is healthy, in a cluster %x: it answers a linearizable read, with %d of the %d acknowledged keys", n.Name, now, there, all)
				st.fault("%s served a linearizable read without acknowledged keys", n.Name)
			}
		}
		if write && n.put(st.ctx, "written-after", n.Name) == nil {
			st.saw("%s acknowledges a new write", n.Name)
		}
		if other, err := n.clusterID(st.ctx); err == nil && other != 0 && other != id {
			st.saw("%s is in another cluster, %x", n.Name, other)
			st.fault("there is a second cluster")
		}
	}
}

// checkSurvivor reports whether n is still in the cluster with the given ID, and has the expected number of
// acknowledged keys.
func (st *runner) checkSurvivor(n *node, id uint64, all int) bool {
	if st.hasExited(n) {
		return false
	}
	if now, err := n.clusterID(st.ctx); err != nil || now != id {
		return false
	}
	keys, err := n.keys(st.ctx, true)
	if err != nil {
		return false
	}
	there := count(keys, "k", all)
	st.saw("%s has %d of the %d acknowledged keys (a serializable read of its own data)", n.Name, there, all)
	if there < all {
		st.fault("acknowledged keys are gone from %s, whose disk nobody touched", n.Name)
	}
	if keys["written-after"] != "" {
		st.saw("%s has the key that was written to the cluster without it", n.Name)
		st.fault("the data of two histories was merged on %s", n.Name)
	}
	return there == all
}

// hasExited reports whether a process that was started has ended by itself.
func (st *runner) hasExited(n *node) bool {
	if n.Running() {
		return false
	}
	st.saw("the process of %s has ended by itself: %s", n.Name, n.exitMessage())
	return true
}
