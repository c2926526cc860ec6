package diagnose

// Texts that several diagnostic messages share.
const (
	transferSlow = "wait for the transfer; if it is too slow, check the network and the disks of both members"
	askThatNode  = "wait; if it takes long, run `muster why` on {name}"
	sameExpect   = "start all founders with the same {--expect}, or all without it and with the same seeds"
	startPinned  = "start a member of that cluster that still has its data; "
	checkDisk    = "look for disk errors in the system's log, and check the storage of the data directory; acknowledged writes are kept"
	addWitness   = "add a third member; if it can't hold the data, start it with a token from `muster token witness`, " +
		"or in a cluster without a cluster token with {--witness} and {--join-only}"
	newSecrets = "a token from `muster token create`, and end the earlier ones with `muster token revoke`. " +
		"Run `muster cert rotate`, renew all client certificates, and run `muster cert retire`"
	newWitness     = "run `muster token witness` at a member with data, and start the witness with the new token and an empty data directory"
	trustedNetwork = "; on a network that you trust, set {--allow-unauthenticated} instead"
	stopped        = "this node has stopped: {error}"
	noTLS          = "no connection with {node}: {cause}"
)

const upgradeInSteps = "upgrade the older members one release at a time; from 0.5.0, upgrade all members to 0.6.0 first; " +
	"from an earlier release, stop all members, and then start them with the new one"

// Advice texts for recovery steps that discard data.
const (
	// Without --join-only, a node with an empty directory may found a second cluster.
	emptyAndJoin  = "an empty data directory and {--join-only}"
	startAsNew    = "start this node with " + emptyAndJoin + ", under the same name: it takes the place of the old member"
	oldGeneration = "the cluster was re-formed without the writes that only {name} has: " +
		"run `muster recover rejoin --data-dir DIR`, which saves its old data, and start it as " +
		"before. Or start {name} with " + emptyAndJoin
	forceNew = "run `muster recover force-new --data-dir DIR --cluster {cluster name}` on it, start it, and start each " +
		"of the others with " + emptyAndJoin
	// reform is the advice for recovering from a lost quorum. It leaves the choice of the best member to `muster
	// recover quorum`, because no member knows the others' logs.
	reform = "start each member that still has its data, also learners, and run `muster recover quorum --cluster {cluster name}`" +
		" (without that flag, it is a dry run), which compares them and re-forms the cluster from the best one" +
		"; writes that it lacks are lost"
)
