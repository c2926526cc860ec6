package backups

import (
	"context"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/etcd/target"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// openTarget opens a target if this member's configuration allows it. The service must open targets in no
// other way: the settings may have been accepted by another member, or before this member had its list.
func (s *backups) openTarget(ctx context.Context, c target.Config, opt target.Options) (target.Target, error) {
	opt.Allowed = s.allowed
	return target.Open(fsys.NewContext(ctx, s.Files()), c, opt)
}

// whyNotAllowed returns a reason if this member's configuration doesn't allow the target c.
func (s *backups) whyNotAllowed(c target.Config) []event.Reason {
	if err := s.allowed.Check(c); err != nil {
		return []event.Reason{diagnose.BackupNotAllowed(s.Node.Status().Self.Name, err.Error())}
	}
	return nil
}

// warnOfUnpinnedCredentials logs a warning if the cluster's settings could send this member's credentials anywhere.
func (s *backups) warnOfUnpinnedCredentials(ctx context.Context) {
	if s.allowed == nil && target.HasCredentials(ctx) {
		s.Log.Warn("this member has credentials for S3, but no --backup-allow: whoever may run `muster backup set` can make it " +
			"send its access key ID, session token and signed requests to any server. " +
			"Set --backup-allow (MUSTER_BACKUP_ALLOW) to s3://BUCKET/PREFIX, or to none")
	}
}
