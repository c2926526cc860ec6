package backups

import (
	"context"
	"sync/atomic"

	"github.com/musterhq/muster/cluster"
)

// onStall returns the handler for timeouts of the backup target. The handler makes an operator's backup or verify
// request fail fast, rather than wait for one timeout per file. It probes the target and records a failure if the
// target is down. Even if the target is up, it fails a verification on the second timeout.
func (u *uploader) onStall(ctx context.Context) func(error) {
	var stalledJob atomic.Uint64 // number of the verify request that was pending at the previous timeout
	return func(err error) {
		st := u.current()
		if !st.NowJob.pending() && !st.VerifyJob.pending() {
			return
		}
		switch first := st.VerifyJob.Done + 1; {
		case !u.probeAll(ctx, st.backupRecord, []cluster.MemberStatus{{Member: u.self}}, probeWrite, "")[0].ok():
			u.recordFailure(ctx, taskFull, st, err)
		case st.VerifyJob.pending() && stalledJob.Swap(first) == first:
			// If this update fails, it is retried when the target next times out.
			_ = u.update(ctx, func(e *edit) { e.VerifyJob.end(st.VerifyJob.Requested, "", err) })
		}
	}
}
