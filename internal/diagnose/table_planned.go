package diagnose

// plannedRows holds the reasons for the changes that `muster plan` lists.
var plannedRows = []row{
	{"promoting", "{member} becomes a voter: the cluster has {voters} of {target:voter}", ""},
	{"demoting", "{member} becomes a learner: there are {voters:voter}, and {target} are enough", ""},
	{"demoting_dead", "{member} becomes a learner: it {does not respond}, and the quorum is easier to reach without it", ""},
	{"replacing_dead", "{member} becomes a voter in place of {other}", ""},
	{"replacing_dead:out", "{member} becomes a learner: it {does not respond}, and {other} takes its place", ""},
	{"swapping_wiped", "{member} becomes a voter in place of {other}, whose disk is gone", ""},
	{"swapping_wiped:out", "{member} becomes a learner: {other} takes its place", ""},
	{"spreading_zones", "{member} becomes a voter in place of {other}: {crowded zone} has {count} of {voters:vote}", ""},
	{"spreading_zones:out", "{member} becomes a learner: {crowded zone} has {count} of {voters:vote}, and {other} takes its place", ""},
	{"learner_expired", "{member} is removed: it has not responded since it was added {silent} ago", ""},
	{"removing_dead", "{member} is removed: it {does not respond}, and is not needed", ""},
	{"removing_wiped", "{member} is removed: its disk is gone, and {other ID} has taken its name", ""},
	{"leader_zone", "{member} becomes the leader: {zone} is preferred to {leader zone}", ""},
	{"asked_for", "{member} is removed, as --if assumes", ""},
	{"asked_for:lead", "{member} becomes the leader in place of {other}, which is to be removed", ""},
}
