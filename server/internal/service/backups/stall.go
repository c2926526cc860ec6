package backups

import (
	"context"
	"sync/atomic"

	"github.com/musterhq/muster/cluster"
)

// onStall returns the function to call when an operation on the backup target has timed out. Its purpose is to fail
// early if an operator is waiting for a backup or a verification, which could otherwise take one timeout per file. It
// tests the target, and records a failure if the target is down. If the target is up, it still fails a verification
// that has now timed out twice.
func (u *uploader) onStall(ctx context.Context) func(error) {
	var stalledJob atomic.Uint64 // number of the verify request that was pending at the previous timeout
	return func(err error) {
		st := u.current()
		if !st.NowJob.pending() && !st.VerifyJob.pending() {
			return
		}
		switch first := st.VerifyJob.Done + 1; {
		case !u.probeAll(ctx, st.backupRecord, []cluster.MemberStatus{{Member: u.self}}, false)[0].ok():
			u.recordFailure(ctx, taskFull, st, err)
		case st.VerifyJob.pending() && stalledJob.Swap(first) == first:
			// If this update fails, it is retried when the target next times out.
			_ = u.update(ctx, func(e *edit) { e.VerifyJob.end(st.VerifyJob.Requested, "", err) })
		}
	}
}
