package diagnose

import (
	"cmp"
	"strings"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wording"
)

// Advice for operators that is inserted into a diagnostic message, or replaces the fix that the message suggests.
var (
	diskFirst     = advice[func(name string) Advice]("{name} is running, but can't write: follow the advice for its disk")
	diskFullFirst = advice[func(name string) Advice]("{name} is running, but its disk is full: free some space there")
	leaderFirst   = Advice("nothing can be done about this without a leader: follow the advice for the missing leader first")

	StartAgain   = Advice("start it again if it is down")
	RepairDisk   = advice[func(name string) Advice]("repair the disk of {name}, or free some space if it is full")
	WitnessWaits = advice[func() Advice]("start the members with data or repair the network, and run `muster why` on one of " +
		"them. If all their data is lost, restore a backup, and start this witness with an empty data directory")
	RepairStuck = advice[func(name string) Advice](
		"wait if {name} is receiving a snapshot; otherwise repair its disk, or the network from the leader to it")

	RemoveNow         = advice[func(nameOrID string) Advice]("if it is gone for good, run `muster remove {name or ID}`")
	RemoveAfterAdding = advice[func(nameOrID string) Advice](
		"if it is gone for good, add a member, wait until that is ready to vote, and run `muster remove {name or ID}`")
	RemoveOrShrink = advice[func(nameOrID string, voters int) Advice](
		"if it is gone for good, add a member, wait until that is ready to vote, and run `muster remove {name or ID}`; " +
			"or make the cluster smaller with `muster policy set target-voters={voters}`")

	StartVoters  = advice[func(down []string) Advice]("start the voters that are down, or repair the connections to them: {down}")
	RepairVoters = advice[func(down []string) Advice]("repair the disks of {down}, or free some space if they are full")
	AwaitVoters  = advice[func(down []string) Advice]("wait until the members with new disks take the places of {down}")

	Abandon = advice[func(goneNames string, accepted []string) Advice](
		"if they are gone for good and founded no cluster, run `muster abandon-genesis --gone {gone names}` on {accepted}")
	AbandonOnEach = advice[func(goneNames string, accepted []string) Advice](
		"if they are gone for good and founded no cluster, run `muster abandon-genesis --gone {gone names}` on each of {accepted}")

	defaultFix = Advice("make sure that both belong to the same cluster and run the same release")
)

// Fix returns what an operator can do about a refused connection. name is the name of the
// refused member.
func Fix(code wire.RefusalCode, name string) Advice {
	template := wording.Expand(cmp.Or(fixes[code], string(defaultFix)))
	return Advice(strings.ReplaceAll(template, "{name}", name))
}

// FixFor is like [Fix], but also handles a witness that joined with a witness token, and so needs a new token as well
// as an empty data directory to rejoin. For other members, witnessToken is "".
func FixFor(code wire.RefusalCode, name, witnessToken string) Advice {
	if witnessToken != "" && (code == wire.RefusedRolledBack || code == wire.RefusedRemoved || code == wire.RefusedOldGeneration) {
		code = wire.RefusedWitness
	}
	return Fix(code, name)
}

var fixes = map[wire.RefusalCode]string{
	wire.RefusedGenerationConflict: "keep one of the two clusters: stop all members of the other, and start each with " +
		emptyAndJoin + "; what was acknowledged there is lost",
	wire.RefusedFeature:       "upgrade the node that lacks the feature or version to a release that has it",
	wire.RefusedProgram:       "remove the wrong address from the seeds: a cluster's members must run the same program",
	wire.RefusedToken:         "start all nodes of the cluster with the same join token ({--join-token-file})",
	wire.RefusedWitness:       newWitness,
	wire.RefusedOldGeneration: oldGeneration,
	wire.RefusedNewGeneration: oldGeneration,
	wire.RefusedRolledBack: "if all members were put back from copies, or the others have no quorum, keep all data directories " +
		"and re-form the cluster as `muster help recover` describes. If the others have a leader, keep the directory of " +
		"{name} if clients have written to it since it was put back, and start {name} with " +
		emptyAndJoin + ": it replaces the old member. If the original {name} still runs, just stop the copy",
	wire.RefusedRemoved:  "stop {name} if it still runs; to come back, it needs " + emptyAndJoin,
	wire.RefusedProtocol: upgradeInSteps,
	wire.RefusedCluster: "if both are to be in one cluster, start them with the same {--cluster}; " +
		"otherwise remove the wrong address from the seeds",
	wire.RefusedClusterID: "remove the wrong address from the seeds; two clusters can't be merged: to move a node to the " +
		"other one and give up its data, start it with " + emptyAndJoin,
	wire.RefusedNotMe: "run `muster why` at {name}, which expects another node at this address",
	wire.RefusedIncarnation: "if another node has taken over the address of {name}, start {name} elsewhere with its " +
		"data directory; if its data is gone, start it with an empty one",
	wire.RefusedCopy:    "stop the copy, and start it under its own {--name} with an empty data directory",
	wire.RefusedUnknown: "wait, if {name} was added just now; otherwise make sure that it was started with the seeds of this cluster",
	wire.RefusedBusy:    "wait: it is tried again; if it takes long, find out who opens so many connections to the peer port",
}
