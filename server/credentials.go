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

// A restarted member may be slow or unable to catch up, for example with a full disk. It can still serve serializable
// reads and snapshots if the leader confirms that no users, roles, tokens or certificates have changed.

// credentialsVersion returns a value that changes whenever this member's users, roles, tokens or certificates change.
// Members of different releases compare it, so its format must stay the same.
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

// LeaderAgrees implements etcdapi.Member. It returns false if the leader doesn't respond.
func (s apiMember) LeaderAgrees(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.electionTimeout())
	defer cancel()
	current, err := s.node.Ask(ctx, s.node.Glance().Leader, []byte{service.CredentialsRequest})
	return err == nil && bytes.Equal(current, s.credentialsVersion())
}

// usersInterval is the minimum time between two flushes of the store that are caused by changes to users.
const usersInterval = 250 * time.Millisecond

// followUsers runs until ctx ends. Whenever users or roles change, it rechecks the permissions of idle streams and
// flushes the store.
//
// The flush matters if the member crashes and restarts without a quorum. If the change were only in the log, the member
// might not know whether it was committed, and would allow only what is valid both before and after it. After a change
// of root's password, for example, neither password would work.
func (s *Server) followUsers(ctx context.Context) {
	for seen := s.store.Auth(); s.services.Changes.Await(ctx, wait.NoTimeout, func() bool { return s.store.Auth() != seen }); {
		seen = s.store.Auth()
		s.api.RecheckStreams()
		_ = s.store.Flush() // if it fails, the log still has the change
		_ = wait.Sleep(ctx, usersInterval)
	}
}
