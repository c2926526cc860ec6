package space

import "context"

// OnShortage registers a function to call when disk space is short. The function must release the space that backups
// use on this member, and report whether they used any. OnShortage must be called before the service runs.
func (r *Reserve) OnShortage(yield func(context.Context) bool) {
	if r != nil {
		r.yieldBackups = yield
	}
}

// backupsHold reports whether a backup backlog of more than n bytes keeps the store from deleting compacted history.
func (r *Reserve) backupsHold(n int64) bool {
	j := r.m.Store.Journal().State()
	_, compacted := r.m.Store.Revision()
	return j.Holds(compacted) && j.Bytes > n
}

// yield makes the backup service drop the data that it keeps on this member's disk, and frees that space.
func (r *Reserve) yield(ctx context.Context) {
	r.yieldBegan.Store(new(r.m.Store.Written()))
	defer r.yieldBegan.Store(nil)
	// Ask the backup service to release its retained history, and wait for the space to be reclaimed. Also wait if a
	// reclaim is due or running, because the service may have just released the history on its own.
	if r.yieldBackups(ctx) || r.reclaimIsDue() || r.reclaimed.Load().running {
		_ = r.reclaims.Await(ctx) // it fails only when the member stops
	}
}

// takeFromBackups asks the backup service to free disk space when the member runs low. In urgent cases (see
// [state.mustReclaim]) it blocks puts, waits for the service, and updates st. The arguments st and last come from the
// current and the previous disk check.
func (r *Reserve) takeFromBackups(ctx context.Context, st, last *state) {
	j := r.m.Store.Journal().State()
	_, compacted := r.m.Store.Revision()
	switch {
	case !j.On || r.yieldBackups == nil:
	case st.mustReclaim() && !last.refuses:
		r.holdPuts(st, last)
		ctx, cancel := context.WithTimeout(ctx, r.m.RequestTimeout/3)
		defer cancel()
		_ = r.yields.Await(ctx) // the result is measured
		st.written = r.m.Store.Written()
		st.space = r.measure()
	case j.Holds(compacted) || st.short() && !last.short():
		r.yields.Wake()
	}
}
