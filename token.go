package muster

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/storage/datadir"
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
	t, err := parseToken(token)
	if err != nil {
		return pki.TokenInfo{}, err
	}
	return t.Info(), nil
}

func parseToken(token string) (trust.Token, error) {
	t, err := trust.ParseToken(token)
	if err != nil {
		return t, configError([]error{err})
	}
	return t, nil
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

// openKeyring returns the node's keyring, which stores the cluster's certificate authorities and tokens. It returns
// nil if the node has no cluster token.
func (s *starting) openKeyring() (*trust.Keyring, error) {
	if s.cfg.Token == "" {
		if restored := s.state.Restored; restored != nil && restored.Keyring {
			s.cfg.Logger.Warn("the restored cluster doesn't keep the old authority, because this node has no cluster token")
		}
		return nil, nil
	}
	token, err := parseToken(s.cfg.Token)
	if err != nil {
		return nil, err
	}
	keyring := trust.NewKeyring(token, s.cfg.CertificateTTL)
	keyring.Clock = s.Clock
	var stored trust.Stored
	found, err := s.disk.Dir.LoadKeyring(&stored)
	if s.state.Stage == wire.Removed && stored.Key != nil {
		// Clear the keyring of a removed member that crashed before doing so. Start returns ErrRemoved even if this
		// fails.
		_ = s.disk.Dir.ClearKeyring()
	}
	// Load the stored keyring only if it belongs to this cluster. One left from another cluster would make this node
	// trust that cluster's certificate authority.
	if found && s.state.Stage == wire.InCluster && stored.Cluster == s.state.ClusterID {
		err = keyring.Load(stored)
	}
	switch restored := s.state.Restored; {
	case restored != nil && restored.Keyring && stored.Restored == nil && (err == nil || errors.Is(err, datadir.ErrDamaged)):
		return nil, fmt.Errorf("%w: the restored keyring is missing or damaged; delete the directory and restore it again", ErrData)
	case errors.Is(err, datadir.ErrDamaged):
		s.cfg.Logger.Warn("the keyring is damaged; the member gets it from the cluster again, with its token", "err", err)
	case err != nil:
		return nil, fmt.Errorf("read the keyring: %w", err)
	}
	// Whether peers must have a cluster token is read from the node's state, not from the keyring file. Otherwise a
	// node that has lost that file would admit peers without a token.
	if s.state.TokenOnly() {
		keyring.SetExclusive()
	}
	// Refuse an expired token only if the node still has to join. A member already has the certificate authority in its
	// keyring or its log.
	if err := token.CheckExpiry(s.Clock.Now()); err != nil && keyring.Version() == 0 && !s.state.Features.Has(wire.FeatureToken) {
		return nil, configError([]error{wording.Errorf("{--token-file}: %w", err)})
	}
	if s.state.Restored != nil || s.state.RestoredKeyring && stored.Restored != nil {
		return keyring, s.restoreAuthority(keyring, stored.Restored)
	}
	return keyring, nil
}

// restoreAuthority gives a restored node the old cluster's authority if its token permits that, and logs the outcome.
// It refuses a revoked token, which would otherwise become the root credential of the new authority.
func (s *starting) restoreAuthority(keyring *trust.Keyring, exports []string) error {
	err := errors.New("the backup has no authority")
	if len(exports) > 0 {
		err = keyring.Restore(exports, s.disk.Identity.Incarnation.NodeID())
	}
	if errors.Is(err, trust.ErrWasRevoked) {
		return configError([]error{wording.Errorf("{--token-file}: %w in the old cluster; use a token that is valid there, "+
			"or one from `muster token new` for a new authority", err)})
	}
	if err != nil {
		s.cfg.Logger.Warn("the restored cluster gets a new authority, and trusts no earlier certificate or token; "+
			"its clients need new certificates", "reason", err)
		return nil
	}
	s.cfg.Logger.Info("the restored cluster keeps the authority and the tokens of the old cluster",
		"authority", keyring.Trust().Authorities[0].Subject.CommonName)
	return nil
}
