package trust

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/musterhq/muster/pki"
)

// A witness token's secret ends with a JSON description of one witness. All keys are derived from the whole secret, so
// the holder can't change the description.
//
// The trust record lists witness tokens alongside cluster tokens. But a witness token gives no access to the cluster
// key, or to a member's peer or client port. Members use the token only to dial the witness.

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
	if t.IsWitnessToken() {
		_ = json.Unmarshal(t.secret[tokenBytes:], &w) // parseWitnessToken refuses a description without an address
	}
	return w
}

// IsWitnessToken reports whether t is a witness token.
func (t Token) IsWitnessToken() bool { return len(t.secret) > tokenBytes }

// isWitnessToken reports whether t is a witness token that is not revoked.
func (t knownToken) isWitnessToken() bool { return Token{secret: t.Secret}.IsWitnessToken() }

// WitnessTokens returns the witness tokens that the trust record lists as valid.
func (k *Keyring) WitnessTokens() (out []pki.TokenInfo) {
	for _, t := range k.current.Load().record.Tokens {
		if t.isWitnessToken() {
			out = append(out, t.TokenInfo)
		}
	}
	return out
}

// RevokeWitnessTokens revokes the witness tokens for which ended returns true.
func (r *Record) RevokeWitnessTokens(ended func(pki.TokenInfo) bool) {
	for _, t := range slices.Clone(r.Tokens) {
		if t.isWitnessToken() && ended(t.TokenInfo) {
			_, _ = r.RevokeToken(t.ID) // the token is listed
		}
	}
}

// rootSecrets returns the IDs of all authorities and of the valid cluster tokens. Each of them gives root access.
func (r *Record) rootSecrets(now time.Time) (ids []string) {
	for _, a := range r.Authorities {
		ids = append(ids, a.Secret.id())
	}
	for _, t := range r.Tokens {
		if t.verdict(now) == Valid && !t.isWitnessToken() {
			ids = append(ids, t.ID)
		}
	}
	return ids
}

// MarkExposed records that a witness has received the secrets of all certificate authorities and valid cluster tokens.
// It reports whether that added an ID to r.Exposed.
func (r *Record) MarkExposed(now time.Time) (changed bool) {
	ids := r.rootSecrets(now)
	changed = slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(r.Exposed, id) })
	r.Exposed = ids
	return changed
}

// Exposed returns the IDs of the certificate authorities and valid cluster tokens whose secrets a witness has received.
// all reports whether that applies to every authority and valid token.
func (k *Keyring) Exposed() (ids []string, all bool) {
	r := k.current.Load().record
	valid := r.rootSecrets(k.Clock.Now())
	ids = slices.DeleteFunc(slices.Clone(valid), func(id string) bool { return !slices.Contains(r.Exposed, id) })
	return ids, len(ids) == len(valid)
}
