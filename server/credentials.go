package server

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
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

// usersInterval is the minimum time between two flushes for changes of users.
const usersInterval = 250 * time.Millisecond

// followUsers acts on each change of the store's users, until ctx ends. It has idle streams checked again, and flushes
// the store. Without the flush, a member that is started alone after a crash might not know that the change was
// committed. It would accept only what both states permit, and so neither the old nor the new password of root.
func (s *Server) followUsers(ctx context.Context) {
	for seen := s.store.Auth(); s.services.Changes.Await(ctx, service.NoTimeout, func() bool { return s.store.Auth() != seen }); {
		seen = s.store.Auth()
		s.api.RecheckStreams()
		_ = s.store.Prepare() // if it fails, the log still has the change
		_ = wait.Sleep(ctx, usersInterval)
	}
}
