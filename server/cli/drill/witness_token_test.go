package drill

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// In most runs with a cluster token and a witness, the witness has a witness token, and can't open connections. It is
// not a founder: the operator issues its token once the cluster is running.

// newWitnessAdvice is in each text that tells the operator to issue a new witness token.
const newWitnessAdvice = "`muster token witness`"

// errNoWitnessToken keeps the witness from starting until the operator has issued its first token.
var errNoWitnessToken = errors.New("the witness has no token yet")

func (m *member) usesWitnessToken() bool { return m.isWitness() && m.run.options.witnessToken }

// prepareWitness sets up the host of a witness with a witness token, before its first start.
func (m *member) prepareWitness() {
	m.refusal, m.CantDial = errNoWitnessToken, true
	next := m.OnLogSync
	m.OnLogSync = func(written []byte) {
		if hasKeyring(written) {
			m.run.fail("the witness %s has written the keyring to its log", m.Name)
		}
		next(written)
	}
}

// witnessArgs returns the flags of a witness with a witness token. They follow those of all members. m.mu must be held.
func (m *member) witnessArgs() []string {
	return slices.Concat(m.ownArgs(), m.run.options.flags, []string{"--token=" + m.witnessToken})
}

// operator returns the caller with which the operator asks the member for its health. A witness with a witness token
// accepts only that token.
func (m *member) operator() *caller {
	if !m.usesWitnessToken() {
		return m.run.root
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.run.newStranger()
	c.tls, _ = private.TokenTLS(m.witnessToken) // a witness that runs has a valid token
	return c
}

// replaceWitness issues a witness token, and starts the witness with it and an empty data directory.
func (e *episode) replaceWitness(m *member) (done bool) {
	at := e.leader()
	s := at.Server()
	if s == nil || e.Leader() == nil {
		return false
	}
	witness := pki.Witness{Cluster: s.Status().Cluster, Name: m.Name, Addr: m.PeerAddr(), Zone: e.zoneOf(m.Name)}
	token, err := muster.NewWitnessToken(witness)
	if err = errors.Join(err, m.checkNoKeyring()); err != nil {
		e.fail("%v", err)
	}
	client := e.adminWithProof(at)
	if !e.try("token witness "+m.Name, func(ctx context.Context) error { return errorOf(client.AddToken(ctx, token)) }) {
		return false
	}
	defer m.hold()()
	m.mu.Lock()
	if m.witnessToken == "" {
		e.reach(witnessTokenIssued)
	} else {
		e.reach(witnessTokenReplaced)
	}
	m.witnessToken = token
	m.mu.Unlock()
	e.say("the operator starts %s with the new witness token and an empty data directory", m.Name)
	m.replaceDisk(nil)
	return true
}

// adminWithProof returns a client that proves that it has the cluster token, as the commands do. Without that proof, a
// witness token added over plain text is revoked when the member that added it is removed.
func (r *run) adminWithProof(m *member) *admin.Client {
	client := r.root.admin(m)
	do := client.Do
	client.Do = func(req *http.Request) (*http.Response, error) {
		reader, _ := req.GetBody() // the body is in memory
		body, _ := io.ReadAll(reader)
		proof, _ := private.ProveToken(r.options.token, body) // the token is valid
		req.Header.Set(adminapi.ProofHeader, proof)
		return do(req)
	}
	return client
}

// replaceWitnessIfAdvised follows a reason that the witness itself reports.
func replaceWitnessIfAdvised(e *episode, at *member, reason event.Reason) bool {
	switch {
	case !at.usesWitnessToken() || at.leaving.Load() || !strings.Contains(reason.WayOut, newWitnessAdvice):
		return false
	case reason.Code == "witness_not_dialled" && !e.reformed.Load(): // its advice applies only after a recovery
		return false
	case !e.destroyed.Load():
		e.fail("%s needs a new witness token, although no disk has lost data: %s", at.Name, reason.Text)
	}
	return e.replaceWitness(at)
}

// hasKeyring reports whether b has the beginning of a trust record: sealed, sealed and quoted in JSON, or in plain text.
func hasKeyring(b []byte) bool {
	return slices.ContainsFunc([]string{`{"keys":{`, `{\"keys\":{`, `{"authorities":[`}, func(start string) bool {
		return bytes.Contains(b, []byte(start))
	})
}

// keyringFiles returns the member's files that have the keyring or the cluster token.
func (m *member) keyringFiles() []string {
	disk := m.Disk()
	return slices.DeleteFunc(servertest.Files(disk, servertest.DataDir), func(name string) bool {
		b, _ := disk.ReadFile(name)
		return !hasKeyring(b) && !bytes.Contains(b, []byte(m.run.options.token))
	})
}

func (m *member) checkNoKeyring() error {
	if files := m.keyringFiles(); len(files) > 0 {
		return fmt.Errorf("the witness %s has the keyring in %v", m.Name, files)
	}
	return nil
}

func (r *run) checkWitnessHasNoKeyring() error {
	for _, m := range r.everyone() {
		if !m.usesWitnessToken() {
			continue
		}
		// A member with data has it in the file keyring, and in its log or a snapshot.
		if !slices.ContainsFunc(r.all(), func(o *member) bool { return len(o.keyringFiles()) >= 2 }) {
			return errors.New("hasKeyring doesn't find the keyring on the members with data")
		}
		return m.checkNoKeyring()
	}
	return nil
}
