package diagnose

import "github.com/musterhq/muster/event"

const (
	startLacking = "start {lacking}, or wait for the catch-up; start a member whose data is gone with " + emptyAndJoin
	addData      = "add members that hold the data, until one more votes"
	allowFewer   = "; to accept writes with fewer copies, run `muster policy set min-copies={copies}`"
)

// The reasons about writes that are on fewer disks than usual, or are refused for it.
var (
	FewerCopies = reason[func(copies int, lacking []string) Reason](event.CodeDegraded,
		"each write is on only {copies:disk}: the witness votes in place of {lacking}", startLacking)
	FewerCopiesAlone = reason[func(copies int) Reason](event.CodeDegraded,
		"each write is on only {copies:disk}, because no other voter holds the data", addData)
	WritesRefused = reason[func(copies, minCopies int, lacking []string) Reason](event.CodeWritesRefused,
		"writes are refused: they would be on only {copies:disk}, and the policy wants {min copies}; {lacking} can't store them",
		startLacking+allowFewer)
	WritesRefusedAlone = reason[func(copies, minCopies int) Reason](event.CodeWritesRefused,
		"writes are refused: they would be on only {copies:disk}, and the policy wants {min copies}", addData+allowFewer)
)

// Degraded returns the reason for a cluster whose witness confirms writes in place of the voters named lacking.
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
