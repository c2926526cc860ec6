package formation

import (
	"bytes"
	"fmt"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// RespondAsMember answers a Probe, Prepare, Accept or Commit request on behalf of a current or former member. Any other
// request gets a Nack. m is the membership that this node has applied, and may be zero.
func RespondAsMember(d Durable, m replicated.Membership, r wire.Request) wire.Response {
	code, why := codeNotBlank, fmt.Sprintf("this node is a member of cluster %s", d.ClusterID)
	if d.Stage == wire.Removed {
		code, why = "removed", fmt.Sprintf("this node was removed from cluster %s", d.ClusterID)
	}
	switch {
	case r.Probe != nil:
		var known []string
		for _, mem := range m.Members {
			known = append(known, mem.PeerAddr)
		}
		p := wire.ProbeReply{Known: sortedSet(known)}
		if d.Founded {
			p.Genesis = d.Genesis
		}
		return wire.Response{Probe: &p}
	case r.Prepare != nil:
		return wire.Response{Promise: &wire.Promise{Ballot: d.Promised, Code: code, Refused: why}}
	case r.Accept != nil:
		return wire.Response{Accept: &wire.AcceptReply{Ballot: d.Promised, Code: code, Refused: why}}
	case r.Commit != nil:
		if d.Stage == wire.InCluster && d.Founded && bytes.Equal(d.Genesis, r.Commit.Genesis) {
			return wire.Response{Commit: &wire.CommitReply{}}
		}
		return wire.Response{Commit: &wire.CommitReply{Code: code, Refused: why}}
	}
	return wire.Response{Nack: &wire.Nack{Code: "not_formation", Reason: "this request is not about founding a cluster"}}
}
