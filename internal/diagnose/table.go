package diagnose

// row is the template of one message that `muster why` prints. Names in braces are
// placeholders, which [Reason] fills in.
type row struct {
	key    string // the code; a colon and a word are added if a code has several rows
	text   string
	wayOut string
}

const (
	transferSlow  = "wait for the transfer; if it is too slow, check the network and the disks of both members"
	askThatNode   = "wait; if it takes long, run `muster why` on {name}"
	sameExpect    = "start all founders with the same --expect, or all without it and with the same seeds"
	startAsNew    = "start it with an empty data directory, so that it joins as a new node, and remove the old one from the cluster"
	startPinned   = "start a member of that cluster that still has its data; "
	goneForGood   = "if it is gone for good, run `muster remove {name}`; if that is refused, add a member first"
	oldGeneration = "the cluster was re-formed without the writes that are only in this directory: keep it if they may be worth something, and start the node with an empty one to join as a new member"
	checkDisk     = "look for disk errors in the system's log, and check the storage of the data directory; acknowledged writes are kept"
	stopped       = "this node has stopped: {error}"
	noTLS         = "no connection with {node}: {cause}"
)

// table holds the templates of all `muster why` messages, grouped by the sections of
// docs/why.md.
var table = []struct {
	title string
	rows  []row
}{
	{"Before there is a cluster", foundingRows},
	{"Joining", joiningRows},
	{"Members: who votes, who leaves", memberRows},
	{"Planned changes", plannedRows},
	{"Refused changes", refusedRows},
	{"No leader, and connections between members", networkRows},
	{"Alarms", alarmRows},
	{"Migration", migrationRows},
	{"Refused connections", connectionRows},
	{"Snapshots and the disk", diskRows},
	{"The node has stopped", stoppedRows},
}

// rows indexes the message templates by row.key.
var rows = func() map[string]row {
	all := map[string]row{}
	for _, section := range table {
		for _, r := range section.rows {
			all[r.key] = r
		}
	}
	return all
}()
