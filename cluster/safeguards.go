package cluster

// Safeguards is what protects a cluster's data, apart from the data itself. Snapshot files and backups carry it, so
// that a restored cluster is as safe as the original. It is stored as JSON, and has no secret in plain text.
type Safeguards struct {
	Policy Policy `json:"policy,omitzero"`
	// Voters is the number of voters that the cluster keeps; see [Status.Size].
	Voters int `json:"voters,omitempty"`
	// Keyring holds the certificate authorities and the cluster tokens, encrypted with each valid cluster token. It is
	// empty if the cluster has no token.
	Keyring string `json:"keyring,omitempty"`
}
