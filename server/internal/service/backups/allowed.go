package backups

import (
	"context"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/target"
)

// openTarget opens a backup target if this member's configuration allows it. The service must open targets in no other
// way: the settings may have been accepted by another member, or before this member had its list.
func (s *backups) openTarget(ctx context.Context, c target.Config, opt target.Options) (target.Target, error) {
	opt.Allowed = s.allowed
	opt.Unreserved = func() int64 { return s.disk().Free }
	return open(fsys.NewContext(ctx, s.Files()), c, opt)
}

// open is a variable so that tests can have buckets in virtual time.
var open = target.Open

// warnOfUnpinnedCredentials logs a warning if the cluster's settings could send this member's credentials anywhere.
func (s *backups) warnOfUnpinnedCredentials(ctx context.Context) {
	if s.allowed == nil && target.HasCredentials(ctx) {
		s.Log.Warn(wording.Expand("this member has credentials for S3, but no {--backup-allow}: " +
			"whoever may run `muster backup set` can make it " +
			"send its access key ID, session token and signed requests to any server. " +
			"Set {--backup-allow} to s3://BUCKET/PREFIX, or to none"))
	}
}
