package cluster

// Safeguards is what protects a cluster's data, apart from the data itself. Snapshot files and backups carry it, so
// that a restored cluster is as safe as the original. It is stored as JSON, and has no secret in plain text.
type Safeguards struct {
	// Index is the log index of the last change of the members, the policy or the keyring. Of two values from the same
	// cluster and [Status.Generation], the one with the higher Index is newer.
	Index uint64 `json:"index,omitempty"`
	// Cluster is the name of the cluster, under which its nodes look for backups.
	Cluster string `json:"cluster,omitempty"`
	// Policy has the settings that are stored in the cluster, without those of its members' configurations.
	Policy Policy `json:"policy,omitzero"`
	// Voters is the number of voters with data that the cluster keeps. It is 0 only if the safeguards are unknown.
	Voters int `json:"voters,omitempty"`
	// Keyring holds the certificate authorities and the cluster tokens, encrypted with each valid cluster token. It is
	// empty if the cluster has no token.
	Keyring string `json:"keyring,omitempty"`
	// OtherKeyrings may be set for a restore, to values of Keyring from other snapshots or backups. If one has the same
	// origin as Keyring, its revocations and rotations hold in the restored cluster. The others are ignored.
	OtherKeyrings []string `json:"other_keyrings,omitempty"`
}
