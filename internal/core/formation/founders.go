package formation

import (
	"github.com/musterhq/muster/internal/network/wire"
)

// Codes of the reasons why a node is not in a cluster yet. They are stable. See
// [Formation.Why].
const (
	whyUnreachable     = "seed_unreachable"
	whyRefuses         = "seed_refuses"
	whyRemoved         = "seed_removed"
	whySeedsDiffer     = "seeds_differ"
	whyNameDiffers     = "cluster_name_differs"
	whyVersion         = "version_differs"
	whySameNode        = "same_node_twice"
	whySameName        = "same_name"
	whySameAddress     = "same_address"
	whyNotASeed        = "not_a_seed"
	whyOneSeed         = "one_seed"
	whyWaitCoordinator = "waiting_for_coordinator"
	whyWaitPromises    = "waiting_for_promises"
	whyWaitAccepts     = "waiting_for_acceptance"
	whyFounderRefuses  = "founder_refuses"
	whyBlocked         = "accepted_genesis_blocks"
	whyConflictGenesis = "conflict_accepted_genesis"
	whySingleGenesis   = "single_after_accept"
	whyTwoClusters     = "conflict_two_clusters"
	whyClusterSilent   = "cluster_silent"
	whyRolledBack      = "rolled_back"
	whyUnreadable      = "state_unreadable"
	whyAbandonedExists = "abandoned_genesis_exists"
	whyPinned          = "pinned"
	whyPinOther        = "pin_names_another_cluster"
	whyPeerPinned      = "seed_pinned"
	whyPending         = "join_pending"
	whyRateLimited     = "rate_limited" // also a code of wire.JoinReply
	whyRefused         = "join_refused"
	whyNoCluster       = "no_cluster_found"

	// only with Dynamic
	whyExpectDiffers     = codeExpect
	whyTooMany           = codeTooMany
	whyTooFew            = "too_few_eligible"
	whyFirstAnswer       = "waiting_for_first_answer"
	whyNotVisible        = "not_mutually_visible"
	whyOthersFound       = "others_found"
	whyAcceptedElsewhere = "waiting_for_holder"
	whyCoFounder         = "co_founder_missing"
	whyJoins             = "joins_only"

	// only if a node was restored from a backup
	whyRestoreWaits    = "restore_waits_for_seed"
	whyRestoreBlocked  = "restore_blocked"
	whyWaitRestored    = "waiting_for_restored_node"
	whyRestoredMissing = "restored_node_missing"
	whyBackupsDiffer   = "conflict_snapshots_differ"
	whyOtherHistory    = "conflict_restored_node"
)

// problem is one thing that prevents this node from founding a cluster with
// others.
type problem struct {
	code    string
	peer    *peer         // the peer it is about; nil if it is about no single one
	other   *peer         // for whySameNode, whySameName and whySameAddress: the other peer
	missing wire.Identity // for whyCoFounder and whyRestoredMissing: the missing founder
}

// founders returns the nodes that can found a cluster now, sorted by data directory ID, or
// the problems that prevent founding.
func (f *Formation) founders() ([]founder, []problem) {
	switch f.cfg.Mode {
	case Dynamic:
		return f.dynamicFounders()
	case fromBackup:
		return f.restoredFounders()
	}
	return f.staticFounders()
}

// staticFounders implements the founders method for Static mode, in which the founders
// are the nodes at the seed addresses.
func (f *Formation) staticFounders() ([]founder, []problem) {
	var list []founder
	var problems []problem
	met, self := 0, false
	for p := range f.allPeers() {
		if !p.seed {
			continue
		}
		if p.live || p.self {
			met++
		}
		switch code := f.problemWith(p); {
		case p.self:
			self = true
			list = append(list, founder{addr: p.addr, id: f.cfg.Self})
		case code != "":
			problems = append(problems, problem{code: code, peer: p})
		default:
			list = append(list, founder{addr: p.addr, id: p.hello.Self})
		}
	}
	switch {
	case met == len(f.cfg.Seeds) && !self:
		problems = append(problems, problem{code: whyNotASeed})
	case len(f.cfg.Seeds) < 2:
		problems = append(problems, problem{code: whyOneSeed})
	}
	return f.checkDistinct(list, problems)
}

// problemWith returns the code of the problem that prevents peer p from
// founding a cluster with this node, or "" if there is none.
func (f *Formation) problemWith(p *peer) string {
	switch {
	case p.self:
		return ""
	case p.refusal != nil:
		switch p.refusal.Code {
		case wire.RefusedProtocol:
			return whyVersion
		case wire.RefusedCluster:
			return whyNameDiffers
		}
		if p.refusal.Code.TLS() {
			return string(p.refusal.Code)
		}
		return whyRefuses
	case !p.live:
		return whyUnreachable
	case p.hello.Agreed() == 0:
		return whyVersion
	case p.hello.Cluster != f.cfg.Cluster:
		return whyNameDiffers
	case p.hello.Stage == wire.Removed:
		return whyRemoved
	case !p.hello.Pin.IsZero():
		return whyPeerPinned
	case f.cfg.Mode == fromBackup:
		return f.restoredProblemWith(p)
	case f.cfg.Mode == Dynamic:
		return f.dynamicProblemWith(p)
	case !sameSet(f.cfg.Seeds, p.hello.Seeds):
		return whySeedsDiffer
	}
	return ""
}

// staticSeeds returns the seeds for Static, and nil for Dynamic, where they
// don't determine the founders.
func (f *Formation) staticSeeds() []string {
	if f.cfg.Mode == Dynamic {
		return nil
	}
	return f.cfg.Seeds
}

// findConflict looks for a founder that has the same identity, peer address or
// name as x. It returns the problem's code and that founder's address.
func findConflict(x founder, others []founder) (code, with string) {
	for _, o := range others {
		switch {
		case o.id.Incarnation == x.id.Incarnation, o.id.NodeID == x.id.NodeID:
			return whySameNode, o.addr
		case o.id.PeerAddr == x.id.PeerAddr && x.id.PeerAddr != "":
			return whySameAddress, o.addr
		case o.id.Name == x.id.Name && x.id.Name != "":
			return whySameName, o.addr
		}
	}
	return "", ""
}
