package diagnose

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Unconfirmed describes what a snapshot may lack if its member got no read index.
const Unconfirmed = "possibly acknowledged writes: no quorum confirmed that the member was up to date"

const statesDiffer = "possibly correct values: the data of the members differed, " +
	"and the snapshot is not known to have that of the majority"

// doubts maps the code of a reason to what a snapshot may lack while the member reports that reason.
var doubts = map[string]string{
	reasoncode.ConflictFoundedAgain: "the data of the original cluster: the member was in a duplicate cluster",
	reasoncode.ConflictLogsDiffer:   "possibly acknowledged writes: the logs of the members differed",
	reasoncode.StateDiffers:         statesDiffer,
	reasoncode.DataDiffers:          statesDiffer,
}

// Doubt describes what a snapshot may lack, even with a read index, if its member has the given status and reasons.
// It also returns the code of the first cause. The lines are stored in snapshot files, so they name no member.
func Doubt(st *cluster.Status, why []Reason) (code string, lines []string) {
	add := func(cause, line string) {
		if len(lines) == 0 {
			code = cause
		}
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	for _, r := range why {
		// If the majority has outvoted another member, this member's data is right.
		line := doubts[r.Code]
		if line != "" && (line != statesDiffer || r.Peer == 0 || r.Peer == st.Self.ID) {
			add(r.Code, line)
		}
	}
	if st.Degraded != nil && st.Degraded.Refused {
		add(reasoncode.WritesRefused, "possibly the last writes: the cluster had stopped committing, with fewer copies than min-copies")
	}
	return code, lines
}
