// Package trust holds the secrets of a cluster that is protected by a cluster token, and issues its certificates.
// docs/operate/security/threat-model.md has the threat model.
//
// # Issuers
//
// An issuer is a secret from which a signing key is derived: a cluster token, or a certificate authority of the
// cluster. Two nodes can connect if they have an issuer in common. They agree on the issuer in the TLS handshake, and
// each node signs its own certificate with it. A new node has only its token. Members have the authority too, and
// prefer it.
//
// Because each node signs its own certificate, renewing it needs no quorum, and it is never stored.
//
// A witness token is an issuer too, but members accept it only from the witness that they have dialled.
//
// The certificates of clients and of the client port are signed with different keys than those of nodes, so neither
// kind can be used as the other.
//
// # The trust record
//
// The trust record, a [Record], lists the authorities and the cluster tokens. It is replicated with the membership,
// encrypted with a random key called the cluster key. Next to the record is one copy of the cluster key for each valid
// token, encrypted with that token, so that a new node can obtain the key. A member keeps the key in its data
// directory, and decrypts all later records with it.
//
// The trust record also lists the certificates of clients. A certificate and all its renewals share the first bytes of
// their serial numbers, and have one entry. So renewals don't lengthen the list, and are revoked together. Each
// entry names the credential that has obtained it, so that a revocation reaches everything that a thief has obtained.
//
// A [Keyring] holds a node's cluster token, the cluster key and the newest trust record.
//
// Snapshot files and backups hold an export of the trust record, from which a restored cluster gets its first one; see
// [Keyring.Restore].
package trust
