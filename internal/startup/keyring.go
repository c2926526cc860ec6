package startup

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/wording"
)

// ParseToken is like [trust.ParseToken], but its error is a muster.ErrConfig.
func ParseToken(token string) (trust.Token, error) {
	t, err := trust.ParseToken(token)
	if err != nil {
		return t, configError(err)
	}
	return t, nil
}

// openKeyring returns the node's keyring, which stores the cluster's certificate authorities and tokens. It returns
// nil if the node has no cluster token.
func (s *starting) openKeyring() (*trust.Keyring, error) {
	if s.Token == "" {
		if restored := s.state.Restored; restored != nil && restored.Keyring {
			s.Node.Logger.Warn("the restored cluster doesn't keep the old authority, because this node has no cluster token")
		}
		return nil, nil
	}
	token, err := trust.ParseToken(s.Token)
	if err != nil {
		return nil, err
	}
	keyring := trust.NewKeyring(token, s.CertificateTTL)
	keyring.Clock = s.Clock
	var stored trust.Stored
	found, err := s.disk.Dir.LoadKeyring(&stored)
	if s.state.Stage == wire.Removed && stored.Key != nil && !s.DryRun {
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
		return nil, fmt.Errorf("%w: the restored keyring is missing or damaged; delete the directory and restore it again", recovery.ErrData)
	case errors.Is(err, datadir.ErrDamaged):
		s.Node.Logger.Warn("the keyring is damaged; the member gets it from the cluster again, with its token", "err", err)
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
		return nil, configError(wording.Errorf("{--token-file}: %w", err))
	}
	// A real start accepts a token that the cluster doesn't know, so that `muster token add` can replace a lost one. A
	// dry run refuses it: the token is probably wrong, and the member could not rejoin after losing its disk.
	if s.DryRun && keyring.Version() > 0 {
		if keyring.SetUpToDate(); keyring.Verdict(token.ID()) == trust.Unknown {
			return nil, configError(wording.Errorf("{--token-file}: the cluster token %s is unknown to this member's cluster; "+
				"give the member a valid one, or run `muster token add FILE` first", token.ID()))
		}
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
		return configError(wording.Errorf("{--token-file}: %w in the old cluster; use a token that is valid there, "+
			"or one from `muster token new` for a new authority", err))
	}
	if err != nil {
		s.Node.Logger.Warn("the restored cluster gets a new authority, and trusts no earlier certificate or token; "+
			"its clients need new certificates", "reason", err)
		return nil
	}
	s.Node.Logger.Info("the restored cluster keeps the authority and the tokens of the old cluster",
		"authority", keyring.Trust().Authorities[0].Subject.CommonName)
	return nil
}

// warnOfMoveToToken logs a warning if a member that has so far run without a cluster token is started with one. That
// may be an accident, such as an environment variable meant for the command-line client. It can't be undone once all
// members have the token.
func (s *starting) warnOfMoveToToken() {
	if s.Token == "" || s.state.TokenOnly() || s.DryRun {
		return
	}
	source := cmp.Or(s.TokenSource, "its configuration")
	text := "this member has run without a cluster token, and now has one from " + source + ": "
	if len(member.LastMembership(&s.state, s.disk.Disk).Members) == 1 {
		text += "as the only member, it moves its cluster to the token now, for good. It will not start without a token again, " +
			"and refuses nodes without one. If you didn't intend that, save a snapshot, and restore it without the token"
	} else {
		text += "when all members have the token, the cluster moves to it for good. No member starts without a token after that, " +
			"and nodes without one are refused. If you didn't intend that, restart this member without the token " +
			"before the last member gets it"
	}
	s.Node.Logger.Warn(text)
}
