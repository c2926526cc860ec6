package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/event"
)

const (
	e2Nodes  = 6
	e2Expect = 3
	// e2Refusal is the code that `muster why` reports if too many nodes try to create one cluster.
	e2Refusal = "too_many_eligible"
)

// e2 starts six nodes with empty disks, each configured to found a cluster of three. Each
// node lists all six addresses in a different order.
func (st *runner) e2(dir string) {
	st.make(dir, e2Nodes)
	first := st.nodes[0]
	if st.sys == etcdSystem {
		st.e2Listed()
		return
	}
	for i, n := range st.nodes {
		n.Founders, n.Flags = rotated(st.cluster.Members, i), []string{fmt.Sprint("--expect=", e2Expect)}
		st.must(n.Start())
	}
	st.did("start six blank nodes; each lists all six in another order, and expects %d:\n%s %s", e2Expect, st.sys, strings.Join(first.Args(), " "))
	refused := map[*node]bool{}
	ids := map[uint64][]string{}
	look := func() {
		ids = st.clusters()
		for _, n := range st.nodes {
			if !n.Running() {
				st.must(fmt.Errorf("%s did not stay up: %s", n.Name, n.exitMessage()))
			}
			text, reasons := st.why(n)
			if !refused[n] && slices.ContainsFunc(reasons, func(r event.Reason) bool { return r.Code == e2Refusal }) {
				st.reportWhy(n, text)
				refused[n] = true
			}
		}
	}
	st.repeat(st.settling, look)
	st.until("all are in a cluster, or each says why not", func() bool {
		look()
		return len(ids) > 0 && len(only(ids)) == e2Nodes || len(ids) == 0 && len(refused) == e2Nodes || len(ids) > 1
	})
	switch {
	case len(ids) == 1 && len(only(ids)) == e2Nodes:
		st.end("three met before the others were up, and founded; the others joined these: one cluster")
	case len(ids) == 0 && len(refused) == e2Nodes:
		st.end("no cluster was founded, and each of the six says why")
	default:
		st.fault("neither one cluster of all, nor a refusal with its reason by each: clusters %v", ids)
		st.end()
	}
}

// e2Listed is the variant of scenario e2 for etcd, whose initial members must be listed by
// name.
func (st *runner) e2Listed() {
	for i, n := range st.nodes {
		n.Founders = rotated(st.cluster.Members, i)
		st.must(n.Start())
	}
	st.did("start six blank nodes; each lists all six in another order (there is no way to say that three shall found it):\n%s %s", st.sys, strings.Join(st.nodes[0].Args(), " "))
	st.until("all of them serve", func() bool {
		for _, n := range st.nodes {
			if _, err := n.keys(st.ctx, false); err != nil {
				return false
			}
		}
		return true
	})
	ids := st.clusters()
	if len(ids) == 1 {
		st.saw("one cluster of six: the order of the list doesn't matter")
	}
	if len(st.faults) > 0 {
		st.end()
		return
	}
	st.verdict(NotApplicable, "etcd is told by name which nodes found a cluster, and can't be told only how many; by name it comes out right")
}

// clusters returns the names of the members of each existing cluster. More than
// one cluster is a fault.
func (st *runner) clusters() map[uint64][]string {
	ids := map[uint64][]string{}
	for _, n := range st.nodes {
		if id, err := n.clusterID(st.ctx); err == nil && id != 0 {
			ids[id] = append(ids[id], n.Name)
			st.saw("%s is in cluster %x", n.Name, id)
		}
	}
	if len(ids) > 1 {
		st.fault("there are %d clusters: %v", len(ids), ids)
	}
	return ids
}

// rotated returns ns starting with element i.
func rotated[T any](list []T, i int) []T { return slices.Concat(list[i:], list[:i]) }

func only(ids map[uint64][]string) []string {
	for _, names := range ids {
		return names
	}
	return nil
}
