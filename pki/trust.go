package pki

import (
	"crypto/x509"
	"time"
)

// Trust describes whom a cluster with a token trusts. It holds no secret.
type Trust struct {
	// Exclusive reports whether only nodes with a token or a certificate of the cluster can
	// connect. It is false while a running cluster moves to the token.
	Exclusive bool
	// Authorities holds the certificates with which clients verify the cluster, newest first.
	// There are two during a rotation, and none before the cluster has created the first.
	// The caller must not modify them.
	Authorities []*x509.Certificate
	// Tokens lists the tokens that were added to the cluster, oldest first. Old expired tokens are
	// left out.
	Tokens []TokenInfo
}

// TokenInfo describes a token without revealing it.
type TokenInfo struct {
	ID      string    `json:"id"`
	Added   time.Time `json:"added,omitzero"`   // when it was added to the cluster
	Expires time.Time `json:"expires,omitzero"` // zero: never
	Revoked bool      `json:"revoked,omitempty"`
}
