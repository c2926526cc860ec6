package diagnose

import "github.com/musterhq/muster/internal/reasoncode"

const (
	startLacking = "start {lacking}, or wait for the catch-up; start a member whose data is gone with " + emptyAndJoin
	addData      = "start or add members that hold the data, in the voter zones if any are set, until one more votes"
	allowFewer   = "; to accept writes with fewer copies, run `muster policy set min-copies={copies}`"
	unblock      = "start the missing member, or a new one with " + emptyAndJoin + allowFewer
)

// Diagnostic messages about writes that are stored on fewer disks than usual, or refused for lack of copies.
var (
	FewerCopies = reason[func(copies int, lacking []string) Reason](reasoncode.Degraded,
		"each write is on only {copies:disk}: the witness votes in place of {lacking}", startLacking)
	FewerCopiesAlone = reason[func(copies int) Reason](reasoncode.Degraded,
		"each write is on only {copies:disk}, because no other voter holds the data; writes don't wait for learners or standbys",
		addData+"; if one is enough, run `muster policy set target-voters=1`")
	WritesRefused = reason[func(copies, minCopies int, lacking []string) Reason](reasoncode.WritesRefused,
		"writes are refused: they would be on only {copies:disk}, and the policy wants {min copies}; {lacking} can't store them",
		startLacking+allowFewer)
	ChangesBlocked = reason[func(minCopies, copies int) Reason](reasoncode.WritesRefused,
		"the members and the policy can't be changed: a write that was in flight comes first, and is not on {min copies:disk}",
		unblock)
	ReadsBlocked = reason[func(minCopies, copies int) Reason](reasoncode.WritesRefused,
		"linearizable reads and changes of the members wait: the previous leader may have acknowledged a write that is "+
			"not known to be on {min copies:disk}", unblock)
	WritesRefusedAlone = reason[func(copies, minCopies int) Reason](reasoncode.WritesRefused,
		"writes are refused: they would be on only {copies:disk}, and the policy wants {min copies}", addData+allowFewer)
	WritesAwaitVoter = reason[func(voters int) Reason](reasoncode.WritesRefused,
		"no write is accepted until a second member votes: the cluster was restored on one node, and had {voters:voter} before",
		addData+"; to accept writes on one disk until then, run `muster policy set floor=1`")
)

// Degraded returns the diagnostic for a cluster that keeps fewer copies of each write than usual, or refuses writes for
// lack of copies. The lacking argument lists the voters that aren't storing writes.
func Degraded(copies int, lacking []string, refused bool, minCopies int) Reason {
	switch {
	case refused && len(lacking) == 0:
		return WritesRefusedAlone(copies, minCopies)
	case refused:
		return WritesRefused(copies, minCopies, lacking)
	case len(lacking) == 0:
		return FewerCopiesAlone(copies)
	}
	return FewerCopies(copies, lacking)
}
