package backups

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"sync"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// maxHolds is the maximum number of named restore points. They are stored in the backup service's state, which must
// stay small because it is replicated after each upload.
const maxHolds = 64

var holdName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[A-Za-z][A-Za-z0-9._-]{0,62}$`)
})

// CheckHoldName returns an error unless name is valid for a named restore point (a hold).
func CheckHoldName(name string) error {
	if !holdName().MatchString(name) {
		return fmt.Errorf("%q is not a valid name for a hold: want a letter, and up to 62 letters, digits, '.', '_' or '-'", name)
	}
	if slices.Contains([]string{"now", "today", "yesterday", "newest", "latest"}, name) {
		return fmt.Errorf("%q is not a valid name for a hold, because it also means a time", name)
	}
	return nil
}

func sameHold(a, b archive.Hold) bool { return a.Name == b.Name && a.Position == b.Position }

// serveHold handles a request to keep a named restore point. The member that uploads the backups does the work, because
// it is also the one that deletes them.
func (s *backups) serveHold(ctx context.Context, r *http.Request) (any, error) {
	var h archive.Hold
	if err := adminapi.ReadJSON(r, &h); err != nil {
		return nil, err
	}
	if err := CheckHoldName(h.Name); err != nil {
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	if h.Position == 0 && (h.Revision != 0 || !h.Time.IsZero() || h.Series != "") {
		return nil, fmt.Errorf("%w: revision, time and series only describe a hold; its position selects the state", muster.ErrConfig)
	}
	if err := s.readIndex(ctx); err != nil {
		return nil, err
	}
	switch st := s.current(); {
	case !st.On:
		return nil, errOff
	case st.Verified == nil:
		return nil, refusal("no full backup has been verified yet: run `muster backup now`")
	case h.Position == 0:
		h.Position, h.Revision, h.Time = st.Verified.Position.Seq, st.Verified.Revision, st.Verified.Time
	}
	return ask[Held](ctx, s, s.current().Uploader, request{Hold: &h})
}

// awaitUploader returns this member's uploader once it has opened the target. The uploader may be restarting.
func (s *backups) awaitUploader(ctx context.Context) (u *uploader) {
	s.Changes.Await(ctx, wait.NoTimeout, func() bool {
		st := s.current()
		u = s.openUploader(st)
		return u != nil || st.hasFailed(taskOpen)
	})
	return u
}

// hold adds the named restore point h to the replicated backup state and to the catalog, if its backup files exist.
func (s *backups) hold(ctx context.Context, h archive.Hold) (Held, error) {
	u := s.awaitUploader(ctx)
	if u == nil {
		return Held{}, refusal("nothing is held, because the target is not open: see `muster backup status`")
	}
	held := Held{Done: fmt.Sprintf("revision %d is held as %s", h.Revision, h.Name), Hold: h}
	if h.Series != "" {
		return held, u.holdEarlier(ctx, h)
	}
	err := u.catalog.exclusive.do(ctx, func() error {
		series, err := archive.ReadSeriesWith(ctx, u.target, u.series, u.catalog.current())
		if err == nil {
			err = series.CheckMoment(h.Moment())
		}
		if err == nil {
			err = s.update(ctx, func(e *edit) error {
				if e.Epoch != u.epoch {
					return errReplaced
				}
				return e.addHold(h)
			})
		}
		if err != nil {
			return err
		}
		if _, err := u.writeCatalog(ctx); err != nil {
			held.Warning = fmt.Sprintf("the name is not on the target yet, so --from doesn't know it: %v", err)
		}
		return nil
	})
	return held, err
}

func (r *backupRecord) addHold(h archive.Hold) error {
	err := r.checkNewHold(h)
	if err == nil {
		r.Holds = mergeHolds("", r.Holds, []archive.Hold{h})
	}
	return err
}

// checkNewHold returns an error if another restore point has the name of h, or if there are too many holds.
func (r *backupRecord) checkNewHold(h archive.Hold) error {
	switch other, found := r.findHold(h.Name); {
	case found && (!sameHold(other, h) || other.Series != h.Series):
		return fmt.Errorf("%s already holds revision %d: choose another name, or run `muster backup release %[1]s`",
			h.Name, other.Revision)
	case !found && len(r.allHolds()) >= maxHolds:
		return fmt.Errorf("there are %d holds, which is the limit: run `muster backup release NAME`", maxHolds)
	}
	return nil
}

// findHold returns the named hold of the newest series that has one.
func (r *backupRecord) findHold(name string) (archive.Hold, bool) {
	return (&archive.Series{Catalog: archive.Catalog{Holds: r.allHolds()}}).Hold(name)
}

// checkHolds sets r.LostHolds to the holds (named restore points) that can no longer be restored from s. The earlier
// slice contains the holds that existed before s was listed. Only those are checked, because the listing may lack the
// files of newer holds.
func (r *backupRecord) checkHolds(s *archive.Series, earlier []archive.Hold) {
	r.LostHolds = nil
	for _, h := range r.Holds {
		if slices.ContainsFunc(earlier, func(e archive.Hold) bool { return sameHold(e, h) }) && s.CheckMoment(h.Moment()) != nil {
			r.LostHolds = append(r.LostHolds, h.Name)
		}
	}
}

// adoptHolds copies the holds (named restore points) from s's catalog to r. A previously used target may have some.
func (r *backupRecord) adoptHolds(s *archive.Series) {
	for _, h := range s.Catalog.Holds {
		if !slices.ContainsFunc(r.Holds, func(other archive.Hold) bool { return other.Name == h.Name }) {
			r.Holds = append(r.Holds, h)
		}
	}
}

// serveRelease removes a named restore point (a hold). Its files can then expire, with a grace period that starts at
// the uploader's next maintenance pass.
func (s *backups) serveRelease(ctx context.Context, r *http.Request) (any, error) {
	var h archive.Hold
	if err := adminapi.ReadJSON(r, &h); err != nil {
		return nil, err
	}
	found := false
	err := s.updateWhileOn(ctx, func(e *edit) { found = e.release(h.Name) })
	if st := s.current(); err == nil && !found && len(st.Earlier) > 0 {
		found, err = ask[bool](ctx, s, st.Uploader, request{Release: h.Name})
	}
	if err == nil && !found {
		err = refusal(fmt.Sprintf("there is no hold %q; `muster backup list` shows the holds", h.Name))
	}
	return admin.Done{Done: h.Name + " is released; its files now expire like all others"}, err
}

// release removes a named restore point, and reports whether it existed. If the point was already lost to a damaged
// file, release also dismisses that file's damage report.
func (r *backupRecord) release(name string) bool {
	at := slices.IndexFunc(r.Holds, func(h archive.Hold) bool { return h.Name == name })
	if at < 0 {
		return false
	}
	for i, d := range r.Damage {
		f, _, _ := archive.ParseName(d.Name)
		if seq := r.Holds[at].Position; slices.Contains(r.LostHolds, name) && f.From.Seq <= seq && seq <= f.To.Seq {
			r.Damage[i].Dismissed = true
		}
	}
	r.Holds = slices.Delete(r.Holds, at, at+1)
	r.LostHolds = slices.DeleteFunc(r.LostHolds, func(lost string) bool { return lost == name })
	return true
}
