package backups

import (
	"context"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// openTarget opens a backup target if this member's allowlist permits it. Always open targets this way: the backup
// settings may have been accepted by another member, or before this member had an allowlist.
func (s *backups) openTarget(ctx context.Context, c target.Config, opt target.Options) (target.Target, error) {
	opt.FS = s.Files()
	opt.Allowed = s.allowed
	opt.Unreserved = func() int64 { return s.disk().Free }
	return open(ctx, c, opt)
}

// open is a variable so that tests can substitute fake S3 buckets.
var open = target.Open

// warnOfUnpinnedCredentials logs a warning if this member has S3 credentials but no --backup-allow list. Anyone who can
// change the backup settings could then direct its signed requests to an arbitrary server.
func (s *backups) warnOfUnpinnedCredentials(ctx context.Context) {
	if s.allowed == nil && target.HasCredentials(ctx) {
		s.Log.Warn(wording.Expand("this member has credentials for S3, but no {--backup-allow}: " +
			"whoever may run `muster backup set` can make it " +
			"send its access key ID, session token and signed requests to any server. " +
			"Set {--backup-allow} to s3://BUCKET/PREFIX, or to none"))
	}
}
