// Package trust holds the secrets of a cluster that is protected by a token, and issues its
// certificates. docs/security.md has the threat model.
//
// # Issuers
//
// An issuer is a secret from which a signing key is derived: a token, or an authority of the
// cluster. Two nodes connect if they have an issuer in common. They agree on it in the TLS
// handshake, and each shows a certificate that it has signed with that issuer itself. A new
// node has only its token. Members have the authority too, and prefer it.
//
// No node waits for another to sign its certificate. So a renewal needs no quorum, and
// certificates are never stored.
//
// The certificates of clients, and of the client port, are signed with other keys than those
// of nodes. So neither kind can be used as the other.
//
// # The record
//
// A [Record] lists the authorities and the tokens. It is replicated with the membership,
// encrypted with the cluster key. That key is stored beside it once for each valid token,
// encrypted with the token. So a new node gets the cluster key with its token, and a member
// keeps it in its data directory, from where it reads all later records.
//
// A [Keyring] holds a node's token, the cluster key and the newest record.
package trust
