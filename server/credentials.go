package server

import (
	"bytes"
	"context"
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/service"
)

// A restarted member may need a long time to catch up, or be unable to, as with a full disk. It can still serve
// serializable reads and snapshots if nothing that decides about access has changed. It asks the leader for that.

// credentialsVersion returns a text that changes with the users, roles, tokens and certificates of this member.
// Members of different releases compare it, so its form must stay the same.
func (s *Server) credentialsVersion() []byte {
	var trust uint64
	if s.authority != nil {
		trust = s.authority.Trust().Version
	}
	auth := s.store.Auth()
	return fmt.Appendf(nil, "%t %d %d", auth.Enabled(), auth.Revision(), trust)
}

// answerCredentials responds to another member with the cluster's current credentialsVersion.
func (s *Server) answerCredentials(ctx context.Context, _ cluster.NodeID, _ []byte) ([]byte, error) {
	if _, err := s.node.ReadIndex(ctx); err != nil {
		return nil, err
	}
	if s.authority != nil && s.authority.Trust().Exclusive {
		if _, err := s.authority.Sync(ctx); err != nil {
			return nil, err
		}
	}
	return s.credentialsVersion(), nil
}

// leaderAgrees reports whether this member has the same users, roles and other credentials as the leader. It returns
// false if the leader doesn't respond, or runs a release that doesn't know the request.
func (s *Server) leaderAgrees(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.electionTimeout())
	defer cancel()
	current, err := s.node.Ask(ctx, s.node.Glance().Leader, []byte{service.CredentialsRequest})
	return err == nil && bytes.Equal(current, s.credentialsVersion())
}
