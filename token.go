package muster

import (
	"cmp"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/pki"
)

// NewToken returns a random cluster token for [Config.Token] that expires after ttl, or never if ttl is 0. Nodes can
// found a new cluster with it. For an existing cluster, call [Authority.AddToken].
//
// Whoever has a valid token can join the cluster, and so read and change all its data.
func NewToken(ttl time.Duration) string {
	if ttl == 0 {
		return trust.NewToken(time.Time{})
	}
	return trust.NewToken(time.Now().Add(ttl).Add(time.Second - 1)) // a token stores whole seconds
}

// NewWitnessToken returns a random token that lets one node join, once, as the witness w. Register the token with
// [Authority.AddToken], and then set it as the witness's [Config.Token]. The witness can vote, but receives no data or
// secrets and can change nothing. It never dials out; the members connect to w.Addr. Errors: ErrConfig.
func NewWitnessToken(w pki.Witness) (string, error) {
	var faults []error
	fault := func(format string, args ...any) { faults = append(faults, wording.Errorf(format, args...)) }
	var c Config
	c.checkHost(fault, "the address", c.checkPeer(fault, "the address", w.Addr, true))
	if w.Name == "" {
		fault("the witness has no name")
	}
	setting.CheckText(fault, "the description of the witness", w.Cluster+w.Name+w.Addr+w.Zone, setting.MaxName)
	if len(faults) > 0 {
		return "", configError(faults)
	}
	w.Cluster, w.Addr = cmp.Or(w.Cluster, c.withDefaults().Cluster), c.plain(w.Addr)
	return trust.NewWitnessToken(w), nil
}

// witnessToken returns the description of Token if it is a witness token, and otherwise the zero value.
func (c Config) witnessToken() pki.TokenInfo {
	if t, err := trust.ParseToken(c.Token); err == nil && t.IsWitnessToken() {
		return t.Info()
	}
	return pki.TokenInfo{}
}

// withWitnessToken returns c with the settings from its witness token, if it has one. The cluster refuses a witness
// whose settings don't match its token. Seeds and discovery are cleared, because such a witness never dials out.
func (c Config) withWitnessToken() Config {
	if t := c.witnessToken(); t.ID != "" {
		c.Cluster, c.Name, c.PeerAdvertise, c.Zone = t.Witness.Cluster, t.Witness.Name, t.Witness.Addr, t.Witness.Zone
		c.Role, c.JoinOnly, c.Expect, c.Seeds, c.Discovery = cluster.Witness, true, 0, nil, nil
		c.ClientAdvertise, c.private.InitialState, c.private.Readvertise = "", "", nil
	}
	return c
}

// ParseToken returns the ID and expiry of a cluster or witness token, ignoring white space and a byte order mark. On
// failure it returns an ErrConfig that says whether the input is empty, truncated, too long, mistyped or not a token.
// The error never includes the token.
func ParseToken(token string) (pki.TokenInfo, error) {
	t, err := startup.ParseToken(token)
	if err != nil {
		return pki.TokenInfo{}, err
	}
	return t.Info(), nil
}

// minCertificateTTL is the lowest valid value of Config.CertificateTTL.
const minCertificateTTL = 10 * time.Second

func (c Config) checkToken(fault func(string, ...any)) {
	if _, err := trust.ParseToken(c.Token); err != nil && c.Token != "" {
		fault("{--token-file}: %w", err)
	}
	if c.CertificateTTL < minCertificateTTL {
		fault("{--cert-ttl} is %s, but must be at least %s", c.CertificateTTL, minCertificateTTL)
	}
	for _, joinToken := range c.tokens() {
		if _, err := trust.ParseToken(string(joinToken)); err == nil {
			fault("{--join-token-file} has a token that is meant for {--token-file}; as a join token it would encrypt nothing")
		}
	}
}
