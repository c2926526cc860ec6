package trust

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"slices"

	"github.com/musterhq/muster/pki"
)

// A witness token is a token whose secret ends with the description of one witness, in JSON. All keys are derived from
// the whole secret, so the holder can't change the description.
//
// The trust record lists it with the cluster tokens, but it gets no copy of the cluster key, and members accept it on
// neither of their ports. They use it only to dial the witness.

// witnessPrefix replaces [TokenPrefix] in the text of a witness token.
const witnessPrefix = TokenPrefix + "witness-"

// NewWitnessToken returns the text of a random witness token.
func NewWitnessToken(w pki.Witness) string {
	b := make([]byte, tokenBytes)
	_, _ = rand.Read(b[8:]) // never fails
	b = append(b, must(json.Marshal(w))...)
	return witnessPrefix + tokenEncoding.EncodeToString(append(b, checksum(b)...))
}

// parseWitnessToken parses the text after witnessPrefix.
func parseWitnessToken(encoded string) (Token, error) {
	b, ok := decodeChecked(encoded)
	if !ok || len(b) <= tokenBytes || tokenOf(b).Witness().Addr == "" {
		return Token{}, errors.New("the witness token is cut short or mistyped: its checksum doesn't match")
	}
	return tokenOf(b), nil
}

// Witness returns the witness that a witness token is for. It returns the zero value for a cluster token.
func (t Token) Witness() (w pki.Witness) {
	if t.IsWitness() {
		_ = json.Unmarshal(t.secret[tokenBytes:], &w) // parseWitnessToken refuses a description without an address
	}
	return w
}

// IsWitness reports whether t is a witness token.
func (t Token) IsWitness() bool { return len(t.secret) > tokenBytes }

// isWitness reports whether t is a witness token that is not revoked.
func (t knownToken) isWitness() bool { return Token{secret: t.Secret}.IsWitness() }

// WitnessTokens returns the witness tokens that the trust record lists as valid.
func (k *Keyring) WitnessTokens() (out []pki.TokenInfo) {
	for _, t := range k.current.Load().record.Tokens {
		if t.isWitness() {
			out = append(out, t.TokenInfo)
		}
	}
	return out
}

// RevokeWitnessTokens revokes the witness tokens for which ended returns true.
func (r *Record) RevokeWitnessTokens(ended func(pki.TokenInfo) bool) {
	for _, t := range slices.Clone(r.Tokens) {
		if t.isWitness() && ended(t.TokenInfo) {
			_, _ = r.RevokeToken(t.ID) // the token is listed
		}
	}
}
