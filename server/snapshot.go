package server

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// SnapshotNote implements etcdapi.Member.
//
// A snapshot is good if a quorum has confirmed that the member is up to date, and nothing puts its data in doubt. So a
// member with a full disk or the alarm NOSPACE, which only can't write, still saves a good one.
func (s apiMember) SnapshotNote(ctx context.Context) snapshot.Note {
	var doubt []string
	if !s.confirmCurrent(ctx) {
		doubt = append(doubt, diagnose.Unconfirmed)
	}
	_, known := diagnose.Doubt(s.node.Status(), s.node.Why())
	doubt = append(append(doubt, known...), snapshot.StoreDoubt(s.store)...)
	return snapshot.Note{Doubt: doubt, Safeguards: new(s.node.Safeguards())}
}

// confirmCurrent reports whether this member has applied all acknowledged writes. It doesn't wait for an election,
// because etcd's clients expect a snapshot at once from a member without a quorum.
func (s *Server) confirmCurrent(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	go func() {
		defer cancel()
		for wait.Sleep(ctx, 100*time.Millisecond) == nil {
			if st := s.node.Status(); st.Leader == 0 && !st.Transferring {
				return
			}
		}
	}()
	_, err := s.node.ReadIndex(ctx)
	return err == nil
}
