package formation

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// recordKind is the kind of a record.
type recordKind uint8

const (
	isRequest     recordKind = iota // may arrive at its host at any time, repeatedly, or never
	isResponse                      // the same, but only at the node that sent the request, before it restarts
	isMemberHello                   // the Hello of a member; every node may see it
	isFact                          // seen by no node; used by the rules
)

// historyRecord is a message that was sent, or something that has happened. It is
// never withdrawn, and stored once, however often the message was sent.
type historyRecord struct {
	id   uint16
	hash uint64
	kind recordKind
	from int // host
	to   int // host that receives a request or response
	disk int // the disk that the sender of the request had
	msg  message
	text string

	ballot      wire.Ballot     // for requests and responses about a ballot
	couldCommit *foundedCluster // the fact that a majority of its founders were founded at the same moment
	accept      *acceptance     // the fact that this acceptance was saved
}

func ballotOf(m message) wire.Ballot {
	switch {
	case m.req != nil && m.req.Prepare != nil:
		return m.req.Prepare.Ballot
	case m.req != nil && m.req.Accept != nil:
		return m.req.Accept.Ballot
	case m.resp != nil && m.resp.Promise != nil:
		return m.resp.Promise.Ballot
	case m.resp != nil && m.resp.Accept != nil:
		return m.resp.Accept.Ballot
	}
	return wire.Ballot{}
}

// addressee returns the incarnation to which a request is addressed, or zero
// for any.
func (n *historyRecord) addressee() cluster.Incarnation {
	switch r := n.msg.req; {
	case r == nil:
	case r.Prepare != nil:
		return r.Prepare.To
	case r.Accept != nil:
		return r.Accept.To
	}
	return cluster.Incarnation{}
}

// foundedCluster is a genesis by which at least one node was founded.
type foundedCluster struct {
	id          cluster.ClusterID
	genesis     wire.Genesis
	founders    []disk
	accepted    []*historyRecord // the facts that each founder has accepted it
	couldCommit *historyRecord   // the fact that it could commit something
}

// lost reports whether no founder of the cluster still has its disk and its
// seed address, or whether the remaining ones have abandoned the genesis.
func (f *foundedCluster) lost(nodes []*nodeState) bool {
	return !slices.ContainsFunc(f.founders, func(d disk) bool {
		s := nodes[d.host]
		return s.nth == d.nth && !slices.Contains(s.n.disk.Abandoned, f.id)
	})
}

// foundedNodes returns the number of founders that are founded according to
// their disks.
func (f *foundedCluster) foundedNodes(nodes []*nodeState) int {
	count := 0
	for _, s := range nodes {
		if s.memberOf == f && s.n.disk.Founded {
			count++
		}
	}
	return count
}
