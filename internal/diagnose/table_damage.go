package diagnose

import (
	"time"

	"github.com/musterhq/muster/internal/reasoncode"
)

// saveStopped is the advice for a member whose damaged data directory is the last copy.
const saveStopped = "stop this node and run `muster snapshot save saved.db --data-dir DIR`, which saves what is intact " +
	"and lists what is missing"

// Diagnostic messages about damaged files.
var (
	DamageRepairing = reason[func(err string) Reason]("damage_repairing",
		"this node is repairing damage in its data directory: {error}", "wait; the repair may need a leader")
	DamageNeedsSnapshot = reason[func(err, progress string) Reason](reasoncode.DamageNeedsSnapshot,
		"this node's data is damaged ({error}); it keeps its log, and waits for an intact snapshot from another member: {progress}",
		"start a member that has intact data; if there is none, "+saveStopped)
	DamageNeedsQuorum = reason[func(err, progress, clusterName string) Reason](reasoncode.DamageNeedsQuorum,
		"this node's data is damaged ({error}); it keeps its files until a quorum of the other members admits it "+
			"under a new identity: {progress}",
		"start the other members. Only if a majority is lost or damaged: "+reform+". If every member is too damaged for that, "+saveStopped)
	PeerDamaged = reason[func(node, name string) Reason](reasoncode.PeerDamaged,
		"{node} has damaged data, and takes no part until that is repaired",
		"run `muster why` at {name}, which says what the repair needs")
	DamageRepaired = reason[func(repair string, time time.Duration, err string) Reason]("damage_repaired",
		"{repair}, {time} ago; the damage was: {error}",
		"look for disk errors in the system's log; this notice ends after ten minutes")
)
