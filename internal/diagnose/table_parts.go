package diagnose

// parts holds the reusable phrases that can be inserted into message templates.
var parts = map[Part]string{
	"absent:silent":  "has not responded for {silent}",
	"absent:stuck":   "has stored no log entry for {silent}",
	"absent:stalled": "has had a stalled disk for {silent}",

	"substitute:none":  "no learner is ready to take its place",
	"substitute:never": "no learner takes its place by itself, because dead-after is never",
	"substitute:later": "a learner takes its place after {dead after}",

	"needed:voters": "there are only {voters} of {target:voter}",
	"needed:silent": "only {active} of {voters:voter} respond",
	"needed:odd":    "without it there would be too many voters",
	"needed:later":  "other changes are made first",

	"blocker:not_active":  "{does not respond}",
	"blocker:stopping":    "is about to stop",
	"blocker:not_stable":  "has responded for {active time} only",
	"blocker:slow":        "has a slow disk",
	"blocker:machine":     "has a stalled state machine",
	"blocker:catching_up": "is catching up",
}

// adviceParts holds the reusable phrases that name a step for the operator.
var adviceParts = map[Part]string{
	"first:disk":   "{name} is running, but can't write: follow the advice for its disk",
	"first:leader": "nothing can be done about this without a leader: follow the advice for the missing leader first",

	"again:start":  "start it again",
	"again:stuck":  "wait if {name} is receiving a snapshot; otherwise repair its disk, or the network from the leader to it",
	"again:repair": "repair the disk of {name}",

	"remove:now": "if it is gone for good, run `muster remove {name or ID}`",
	"remove:after_adding": "if it is gone for good, add a member, wait until that is ready to vote, and run " +
		"`muster remove {name or ID}`",

	"start:down":    "start the voters that are down, or repair the connections to them: {down}",
	"start:stalled": "repair the stalled disks of {down}",
	"start:wiped":   "wait until the members with new disks take the places of {down}",

	"abandon":      "if they are gone for good and founded no cluster, run `muster abandon-genesis --gone {gone names}` on {accepted}",
	"abandon:each": "if they are gone for good and founded no cluster, run `muster abandon-genesis --gone {gone names}` on each of {accepted}",

	"fix": "make sure that both belong to the same cluster and run the same release",
	"fix:generation_conflict": "keep one of the two clusters: stop all members of the other, and start each with " + emptyAndJoin +
		"; what was acknowledged there is lost",
	"fix:feature":        "start {name} with the release that the other members run",
	"fix:token":          "start all nodes of the cluster with the same token (--join-token-file)",
	"fix:old_generation": oldGeneration,
	"fix:new_generation": oldGeneration,
	"fix:rolled_back": "if it is a copy, stop it; otherwise start {name} with " + emptyAndJoin +
		": it takes the place of the old member",
	"fix:removed":          "stop {name} if it still runs; to come back, it needs " + emptyAndJoin,
	"fix:protocol_version": "run releases on both that have a protocol version in common; to upgrade from an old release, install the releases between them one after the other",
	"fix:cluster_name":     "if both are to be in one cluster, start them with the same --cluster; otherwise remove the wrong address from the seeds",
	"fix:cluster_id": "remove the wrong address from the seeds; two clusters can't be merged: to move a node to the other one " +
		"and give up its data, start it with " + emptyAndJoin,
	"fix:not_me":         "run `muster why` at {name}, which expects another node at this address",
	"fix:incarnation":    "if another node has taken over the address of {name}, start {name} elsewhere with its data directory; if its data is gone, start it with an empty one",
	"fix:copied_disk":    "stop the copy, and start it under its own --name with an empty data directory",
	"fix:unknown_member": "wait, if {name} was added just now; otherwise make sure that it was started with the seeds of this cluster",
	"fix:busy":           "wait: it is tried again; if it takes long, find out who opens so many connections to the peer port",
}
