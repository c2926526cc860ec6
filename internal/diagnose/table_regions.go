package diagnose

import "github.com/musterhq/muster/internal/reasoncode"

// Diagnostic messages about the setting voter-zones.
var (
	OutsideVoterZones = reason[func(member, zone, voterZones string) Reason](reasoncode.Standby,
		"{member} is a standby, as intended: it is in {zone}, and voter-zones is {voter zones}",
		"to give votes to other zones, change voter-zones with `muster policy set`")
	MoveWaits = reason[func(voters, voterZones, cause string) Reason](reasoncode.MoveWaits,
		"the move of the votes from {voters} to {voter zones} waits: {cause}",
		"start or add members in {voter zones}, and let them catch up; or change voter-zones back with `muster policy set`. "+
			"To move to fewer voters, set target-voters")
	ReadyForMove = reason[func(member string) Reason](reasoncode.Next,
		"{member} is ready to take a vote in the move", "if the move waits, start or add the other members that it needs")
	MovingVotes = reason[func(member, newRole, voterZones string) Reason](reasoncode.MovingVotes,
		"{member} becomes {new role}: voter-zones is {voter zones}", "")
)
