package startup

// InitialState says whether a node is started for a new cluster or for one that exists. It has no effect once the node
// is a member, or if its data directory was restored.
type InitialState string

const (
	// StateNew starts a node for a new cluster. It is recorded in the data directory, so the node stays a founder even
	// if it is restarted with StateExisting before the cluster is founded.
	StateNew InitialState = "new"
	// StateExisting keeps a node from founding a cluster with Config.Single or Config.Expect. A node that has only
	// Config.Seeds still helps found a cluster if a majority of the seeds were started without StateExisting.
	StateExisting InitialState = "existing"
)
