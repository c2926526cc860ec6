package trust

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/pki"
)

var testWitness = pki.Witness{Cluster: "muster", Name: "wïtness", Addr: "192.0.2.3:2380", Zone: "c"}

func TestWitnessTokenIsReadAsUsersSaveIt(t *testing.T) {
	text := NewWitnessToken(testWitness)
	for _, saved := range []string{text, "\ufeff" + text + "\r\n", strings.ToUpper(text), text[:70] + "\n" + text[70:]} {
		if token, err := ParseToken(saved); err != nil || token.Info().Witness != testWitness {
			t.Errorf("%q: got %+v, %v", saved, token.secret, err)
		}
	}
	for n := range len(text) - 1 { // the last character may hold only padding
		if _, err := ParseToken(text[:n]); err == nil {
			t.Errorf("the first %d characters are a token", n)
		}
	}
}

// Even a witness that gets hold of the replicated trust record can't decrypt it.
func TestWitnessTokenDoesNotOpenTheTrustRecord(t *testing.T) {
	first, witness, now := must(ParseToken(NewToken(time.Time{}))), must(ParseToken(NewWitnessToken(testWitness))), time.Now()
	r := newRecord(first, now)
	if _, err := r.AddToken(witness, pki.Origin{}, now); err != nil {
		t.Fatal(err)
	}
	sealed := r.seal(make(secret, 32), now)
	if _, _, err := openRecord(sealed, nil, witness); !errors.Is(err, errLocked) {
		t.Errorf("with the witness token: %v", err)
	}
	if _, _, err := openRecord(sealed, nil, first); err != nil {
		t.Errorf("with the cluster token: %v", err)
	}
}
