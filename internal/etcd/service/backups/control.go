package backups

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
)

// refusal is an error with the code "refused" of the operator API.
type refusal string

func (r refusal) Error() string { return string(r) }
func (refusal) Unwrap() error   { return muster.ErrRefused }

const errOff = refusal("backups are off: run `muster backup set --to TARGET`")

// serveSet replaces the settings, after the members have tried to write to the target.
func (s *backups) serveSet(ctx context.Context, r *http.Request) (any, error) {
	var settings Settings
	if err := admin.ReadJSON(r, &settings); err != nil {
		return nil, err
	}
	p, err := settings.parse()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	if err := s.allowed.CheckOnDisk(p.Config); err != nil {
		return nil, refusal("nothing was changed: " + err.Error())
	}
	if _, err := s.Node.ReadIndex(ctx); err != nil {
		return nil, err
	}
	members, old := s.Node.Status(), s.current()
	series := old.Series
	if old.Owner != ownerOf(members) {
		series = newSeriesName(members)
	}
	if !members.Features.Has(Feature) {
		// Requiring a feature can't be undone, so the target is probed first. This probe names no series,
		// so that it leaves no folder behind if Require fails.
		if err := refuseUnlessOneWrites(s.probeAll(ctx, &record{Settings: p.Settings}, members.Members)); err != nil {
			return nil, err
		}
		if err := s.Node.Require(ctx, Feature); err != nil {
			return nil, err
		}
	}
	probed := &record{Settings: p.Settings, Series: series}
	sameTarget := old.On && old.Settings.Config == p.Config // other settings can be changed while the target is down
	if sameTarget && series == old.Series {
		probed.Markers = old.Markers // so that the probes don't create the folder on the disk below a mount point
	}
	probes := s.probeAll(ctx, probed, members.Members)
	if err := refuseUnlessOneWrites(probes); err != nil && !sameTarget {
		return nil, err
	}
	markers := map[cluster.NodeID]string{}
	changed := Changed{Done: "backups are set", Series: series}
	for _, probe := range probes {
		if !probe.ok() {
			changed.Warnings = append(changed.Warnings, fmt.Sprintf("%s can't take backups: %v", probe.member.Name, probe.err))
			continue
		}
		markers[probe.member.ID] = probe.Marker
		if probe.Warning != "" && !slices.Contains(changed.Warnings, probe.Warning) {
			changed.Warnings = append(changed.Warnings, probe.Warning)
		}
	}
	if !isShared(markers) {
		changed.Warnings = append(changed.Warnings, notShared)
	}
	return changed, s.update(ctx, func(e *edit) error {
		e.set(p.Settings, series, members, s.Clock.Now())
		e.Configured = false
		for id, marker := range markers {
			e.setMarker(id, marker)
		}
		return nil
	})
}

// refuseUnlessOneWrites returns an error if all probes have failed.
func refuseUnlessOneWrites(probes []probe) error {
	if slices.ContainsFunc(probes, probe.ok) {
		return nil
	}
	return refusal(fmt.Sprintf("nothing was changed, because no member can write to the target: %v", probes[0].err))
}

// set switches backups on with the given settings.
func (r *record) set(settings Settings, series string, members *cluster.Status, now time.Time) {
	if series != r.Series || settings.Location != r.Settings.Location || settings.Endpoint != r.Settings.Endpoint {
		r.startSeries(series, members, now)
	}
	if !r.On || r.Settings.MaxLoss == MaxLossOff && settings.MaxLoss != MaxLossOff {
		r.Since = now
	}
	// After a change of the keys, a full backup makes the new keys sufficient for a restore.
	r.FullDue = r.FullDue || !r.On || !slices.Equal(settings.Recipients, r.Settings.Recipients)
	if !r.On || settings.Config != r.Settings.Config {
		r.Failures = nil
	}
	if !r.On || !settings.Equal(r.Settings) {
		r.Epoch++
	}
	if settings.MaxLoss == MaxLossOff {
		r.Shipped, r.Gap, r.ChainStart = nil, nil, 0
		delete(r.Failures, taskShip)
	}
	r.On, r.Settings = true, settings
}

// applyConfiguration applies the settings in this member's configuration to the cluster, unless the same settings
// were the last to be applied in this way. An operator's later `muster backup set` therefore survives a restart.
func (s *backups) applyConfiguration(ctx context.Context, settings Settings) {
	var retry backoff
	for s.Node.Ready(ctx) == nil {
		err := s.tryConfiguration(ctx, settings)
		if err == nil || ctx.Err() != nil {
			break
		}
		if text := errorText(err); retry.pause > 0 { // the first attempt often comes before all members are up
			if s.notSet.Swap(&text) == nil {
				s.Log.Warn("the backup settings of the configuration are not applied yet", "err", err)
			}
		}
		retry.failed(time.Second, 10*time.Second)
		if wait.Sleep(ctx, retry.pause) != nil {
			break
		}
	}
	s.notSet.Store(nil)
}

func (s *backups) tryConfiguration(ctx context.Context, settings Settings) error {
	ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout)
	defer cancel()
	p, parseErr := settings.parse()
	encoded, err := json.Marshal(settings) // without the defaults, so that a release with new defaults has the same checksum
	if err := cmp.Or(parseErr, err); err != nil {
		return err
	}
	sum := fmt.Sprintf("%x", sha256.Sum256(encoded))
	if _, err := s.Node.ReadIndex(ctx); err != nil {
		return err
	}
	if st := s.current(); st.Configuration == sum {
		if !st.Configured {
			s.Log.Warn("`muster backup set` or `muster backup off` has overridden the backup settings of the configuration")
		}
		return nil
	}
	if err := s.Node.Require(ctx, Feature); err != nil {
		return err
	}
	return s.update(ctx, func(e *edit) error {
		members, series := s.Node.Status(), e.Series
		if e.Owner != ownerOf(members) {
			series = newSeriesName(members)
		}
		e.set(p.Settings, series, members, s.Clock.Now())
		e.Configuration, e.Configured = sum, true
		return nil
	})
}

// updateWhileOn is like update, but fails if backups are off. It therefore proposes nothing before the cluster
// requires [Feature].
func (s *backups) updateWhileOn(ctx context.Context, change func(*edit)) error {
	if _, err := s.Node.ReadIndex(ctx); err != nil {
		return err
	}
	return s.update(ctx, func(e *edit) error {
		if !e.On {
			return errOff
		}
		change(e)
		return nil
	})
}

func (s *backups) serveOff(ctx context.Context, _ *http.Request) (any, error) {
	if uploader := s.current().Uploader; uploader != 0 {
		flushing, cancel := context.WithTimeout(ctx, flushTimeout)
		defer cancel()
		_, _ = ask[any](flushing, s, uploader, request{Flush: true}) // backups can be switched off even if the target is broken
	}
	err := s.updateWhileOn(ctx, func(e *edit) {
		e.On, e.Configured, e.Uploader, e.Failures = false, false, 0, nil
		e.Epoch++
		e.failJobs(errOff)
	})
	if errors.Is(err, errOff) {
		return admin.Done{Done: "backups were off already"}, nil
	}
	return admin.Done{Done: "backups are off; the files on the target remain"}, err
}

// failJobs ends all requested jobs with an error.
func (r *record) failJobs(err error) {
	r.NowJob.end(r.NowJob.Requested, "", err)
	r.VerifyJob.end(r.VerifyJob.Requested, "", err)
}

func (s *backups) serveDismiss(ctx context.Context, _ *http.Request) (any, error) {
	done := admin.Done{Done: "no damaged or missing files are reported"}
	err := s.updateWhileOn(ctx, func(e *edit) {
		for i := range e.Damage {
			e.Damage[i].Dismissed = true
			done.Done = "the damaged and missing files are no longer reported"
		}
	})
	return done, err
}

// serveJob returns a handler that requests a job. job selects that job in the record.
func (s *backups) serveJob(what string, job func(*record) *Job) admin.Func {
	return func(ctx context.Context, _ *http.Request) (any, error) {
		response := requested{Done: what + " is requested"}
		err := s.updateWhileOn(ctx, func(e *edit) {
			j := job(e.record)
			j.Requested++
			response.Request = j.Requested
		})
		return response, err
	}
}
