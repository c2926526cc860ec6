package diagnose

// Diagnostic messages about the setting voter-zones.
var (
	OutsideVoterZones = reason[func(member, zone, voterZones string) Reason]("standby",
		"{member} is a standby, as intended: it is in {zone}, and voter-zones is {voter zones}",
		"to give votes to other zones, change voter-zones with `muster policy set`")
	MoveWaits = reason[func(voters, voterZones, cause string) Reason]("move_waits",
		"the move of the votes from {voters} to {voter zones} waits: {cause}",
		"start or add members in {voter zones}, and let them catch up; or change voter-zones back with `muster policy set`. "+
			"To move to fewer voters, set target-voters")
	ReadyForMove = reason[func(member string) Reason]("next",
		"{member} is ready to take a vote in the move", "if the move waits, start or add the other members that it needs")
	MovingVotes = reason[func(member, newRole, voterZones string) Reason]("moving_votes",
		"{member} becomes {new role}: voter-zones is {voter zones}", "")
)
