package wire

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
)

// Proof returns a proof that a node knows the join token, the cluster's shared secret,
// without revealing it. The proof is an HMAC-SHA256 of the cluster's name, the ID of the
// node's data directory and a random value drawn at process start, so another node can't
// use it.
//
// Without TLS, an attacker who reads the traffic can test guessed tokens, so a join token must be long and random.
// One who can take over connections can pose as the node.
func (h *Hello) Proof(token []byte) []byte {
	mac := hmac.New(sha256.New, token)
	for _, part := range []string{"muster join token 1", h.Cluster, string(h.Self.Incarnation[:]), h.Run().Boot} {
		mac.Write(binary.BigEndian.AppendUint32(nil, uint32(len(part)))) // ("a", "bc") is not ("ab", "c")
		mac.Write([]byte(part))
	}
	return mac.Sum(nil)
}

// Proven reports whether h proves that its sender knows one of the given join tokens; see [Hello.Proof]. The proofs
// are compared in constant time.
func (h *Hello) Proven(tokens [][]byte) bool {
	proven := false
	for _, t := range tokens {
		if hmac.Equal(h.Token, h.Proof(t)) {
			proven = true
		}
	}
	return proven
}
