package reserve

import "context"

// OnShortage registers a function to call when disk space is short. The function must release the space that backups
// use on this member, and report whether they used any. OnShortage must be called before the service runs.
func (r *Reserve) OnShortage(yield func(context.Context) bool) {
	if r != nil {
		r.yieldBackups = yield
	}
}

// backupsHold reports whether the store keeps compacted history because it has not been backed up yet, and more than n
// bytes of changes wait to be uploaded.
func (r *Reserve) backupsHold(n int64) bool {
	j := r.m.Store.Journal().State()
	_, compacted := r.m.Store.Revision()
	return j.Holds(compacted) && j.Bytes > n
}

// yield makes the backup service drop the data that it keeps on this member's disk, and frees that space.
func (r *Reserve) yield(ctx context.Context) {
	r.yieldBegan.Store(new(r.m.Store.Written()))
	defer r.yieldBegan.Store(nil)
	// Make the backup service release the history that it holds, and wait until that space is freed. Even if it holds
	// none, space may still have to be freed, because it may have just released history by itself.
	if r.yieldBackups(ctx) || r.reclaimIsDue() || r.reclaimed.Load().running {
		_ = r.reclaims.await(ctx) // it fails only when the member stops
	}
}

// takeFromBackups asks the backup service to release its disk space, because the member is short of space. If that is
// urgent (see [state.mustReclaim]), puts wait meanwhile, and st gets a new measurement. st and last are the results of
// the current and the previous check of the disk.
func (r *Reserve) takeFromBackups(ctx context.Context, st, last *state) {
	j := r.m.Store.Journal().State()
	_, compacted := r.m.Store.Revision()
	switch {
	case !j.On || r.yieldBackups == nil:
	case st.mustReclaim() && !last.refuses:
		r.holdPuts(st, last)
		ctx, cancel := context.WithTimeout(ctx, r.m.RequestTimeout/3)
		defer cancel()
		_ = r.yields.await(ctx) // the result is measured
		st.written = r.m.Store.Written()
		st.space = r.measure()
	case j.Holds(compacted) || st.short() && !last.short():
		r.yields.wake()
	}
}
