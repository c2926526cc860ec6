package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/server/internal/service"
)

// refusal is an error with the code "refused" of the operator API.
type refusal string

func (r refusal) Error() string { return string(r) }
func (refusal) Unwrap() error   { return muster.ErrRefused }

const errOff = refusal("backups are off: run `muster backup set --to TARGET`")

// errSettingsChanged means that another request has changed the backup settings on which a change was based.
var errSettingsChanged = errors.New("the settings have changed meanwhile")

const howToEndEncryption = "to end encryption, run `muster backup set --encrypt-to none`, " + `or send "encrypt_to": ["none"]`

// readChange decodes a [Change] from the request body. max_pending may be a number, or a string with a unit.
func readChange(r *http.Request) (Change, error) {
	var body struct {
		Change
		Size json.RawMessage `json:"max_pending"`
	}
	err := adminapi.ReadJSON(r, &body)
	if err != nil || body.Size == nil || json.Unmarshal(body.Size, &body.MaxPending) == nil {
		return body.Change, err
	}
	if body.MaxPending, err = ParseMaxPending(strings.Trim(string(body.Size), `"`)); err != nil {
		return Change{}, fmt.Errorf("%w: max_pending: %w", muster.ErrConfig, err)
	}
	return body.Change, nil
}

func (s *backups) serveSet(ctx context.Context, r *http.Request) (any, error) {
	change, err := readChange(r)
	if err != nil {
		return nil, err
	}
	for {
		if response, err := s.trySet(ctx, change); !errors.Is(err, errSettingsChanged) {
			return response, err
		}
	}
}

// trySet asks the members to test that they can write to the backup target, and then changes the backup settings.
func (s *backups) trySet(ctx context.Context, change Change) (any, error) {
	if _, err := s.Node.ReadIndex(ctx); err != nil {
		return nil, err
	}
	members, old := s.Node.Status(), s.current()
	p, err := change.apply(old.Settings)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	if err := s.checkNewTarget(old.backupRecord, p.Config); err != nil {
		return nil, refusal("nothing was changed: " + err.Error())
	}
	series := old.seriesFor(members)
	keysChosen := slices.Contains(change.Only, "encrypt_to") || change.Only == nil && len(change.Recipients) > 0
	next := *old.backupRecord
	next.Failures = nil // set would modify the shared map
	next.set(p.Settings, keysChosen, series, members, time.Time{})
	if err := next.Settings.CheckKeys(); err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	changed := Changed{Done: "backups are set", Series: series, Settings: p.withDefaults()}
	if change.omitsKeys(old.Settings) {
		if change.hasAllLimits() { // the command of release 0.3.0 sends this for --encrypt-to none, and would report success
			return nil, refusal("nothing was changed, because the request lacks the public keys; " +
				howToEndEncryption + "; " + service.OldCommand)
		}
		changed.Warnings = append(changed.Warnings, "the backups stay encrypted; "+howToEndEncryption)
	}
	if len(next.Holds) > 0 && !p.HasAddressOf(old.Settings) {
		changed.Warnings = append(changed.Warnings, fmt.Sprintf("the held restore points are not copied, and count as missing "+
			"unless the new target has them: copy the folder %s from %s, or release the holds", series, old.Settings.Location))
	}
	// A request that chooses no target succeeds while the target is down, so that other settings can be changed then.
	sameTarget := old.On && old.Settings.Config == p.Config
	chooses := !sameTarget || slices.Contains(change.Only, "to") || old.Settings.Separate && !p.Separate
	responding, _ := s.responding(ctx, members.Members)
	if !sameTarget || chooses && !p.Separate {
		// Test the backup target first, because raising the cluster version is irreversible. The test doesn't create the
		// backup folder, which would be left behind if the request then failed.
		probes := s.probeBeforeUse(ctx, &next, responding)
		if err := refuseTarget(probes, p.Separate); err != nil {
			return nil, err
		}
		if err := refuseUnsafeChange(probes, old.Settings, p.Settings); err != nil {
			return nil, err
		}
		if err := refusePlain(probes); err != nil && !sameTarget {
			return nil, err
		}
	}
	if err := s.require(ctx, p); err != nil {
		return nil, err
	}
	probes := s.probeAll(ctx, &next, responding, probeOperations, "")
	if err := refuseTarget(probes, p.Separate); err != nil && chooses {
		return nil, err
	}
	for _, probe := range probes {
		if !probe.ok() {
			changed.Warnings = append(changed.Warnings, fmt.Sprintf("%s can't take backups: %v", probe.member.Name, probe.err))
		} else if probe.Warning != "" && !slices.Contains(changed.Warnings, probe.Warning) {
			changed.Warnings = append(changed.Warnings, probe.Warning)
		}
	}
	if len(foldersOf(probes)) > 1 {
		changed.Warnings = append(changed.Warnings, notShared)
	}
	err = s.update(ctx, func(e *edit) error {
		if e.On != old.On || e.Series != old.Series || e.Movable != old.Movable || !e.Settings.Equal(old.Settings) {
			return errSettingsChanged
		}
		e.set(p.Settings, keysChosen, series, members, s.Clock.Now())
		e.Configured, e.Movable = false, s.mayMove(old.backupRecord)
		for _, probe := range probes {
			// The uploader needs its old marker to tell a rewritten marker file from another folder; see recordFolder.
			if probe.ok() && (probe.member.ID != e.Uploader || e.Markers[e.Uploader] == "") {
				e.addProbe(probe)
			}
		}
		return nil
	})
	if err == nil {
		s.logChanges("request", old.backupRecord, &backupRecord{On: true, Settings: p.Settings})
	}
	return changed, err
}

// seriesFor returns the name of the folder for the cluster's backups: the current one, or a new one.
func (r *backupRecord) seriesFor(members *cluster.Status) string {
	if r.Owner != ownerOf(members) {
		return newSeriesName(members)
	}
	return r.Series
}

// require records that the cluster has backups, and raises the cluster version if the settings p need that.
func (s *backups) require(ctx context.Context, p policy) error {
	if v := p.clusterVersion(); v > clusterversion.Baseline {
		if err := s.Node.Require(ctx, v.Feature()); err != nil {
			return err
		}
	}
	return s.Node.Require(ctx, clusterversion.Backups)
}

// refuseTarget returns an error unless all members have written to the backup target, and see the same files there. With
// separate directories, it is enough that one member has written.
func refuseTarget(probes []probe, separate bool) error {
	failed, folders := slices.IndexFunc(probes, func(p probe) bool { return !p.ok() }), foldersOf(probes)
	switch {
	case len(probes) == 0:
		return refusal("nothing was changed, because no member is up to date and has intact data; `muster why` names the cause")
	case len(folders) == 0:
		return refusal(fmt.Sprintf("nothing was changed, because no member can write to the target: %v", probes[0].err))
	case separate:
		return nil
	case failed >= 0:
		return refusal(fmt.Sprintf("nothing was changed, because %s can't write to the target: %v",
			probes[failed].member.Name, probes[failed].err))
	case len(folders) > 1:
		return refusal(fmt.Sprintf("nothing was changed, because the members don't share the target: %s; mount the same share "+
			"on all members, or add --separate-directories if each is meant to have its own directory", folders))
	}
	return nil
}

// refuseUnsafeChange returns an error if the probes show that a change from old to next is unsafe. A cluster that has such
// settings already gets only a warning, so that its backups go on.
func refuseUnsafeChange(probes []probe, old, next Settings) error {
	moved := !next.HasAddressOf(old)
	for _, p := range probes {
		if p.IsSeries && moved {
			return refusal("nothing was changed, because the target is the folder of a series, which would hide the new " +
				"backups from a restore; choose the folder above it, or another one")
		}
		if p.NoSSE && (moved || next.SSE != old.SSE || next.SSEKeyID != old.SSEKeyID) {
			return refusal("nothing was changed, because the server does not confirm server-side encryption, and may store " +
				"the files as they are; let muster encrypt them instead, with `--encrypt-to KEY --s3-sse none`")
		}
	}
	return nil
}

// set enables backups with the given settings. keysChosen is true if the operator explicitly configured encryption,
// either by giving public keys or by turning it off.
func (r *backupRecord) set(settings Settings, keysChosen bool, series string, members *cluster.Status, now time.Time) {
	moved := !settings.HasAddressOf(r.Settings)
	if series != r.Series || moved {
		r.startSeries(series, members, now)
	}
	if !r.On || r.Settings.MaxLoss == MaxLossOff && settings.MaxLoss != MaxLossOff {
		r.Since = now
	}
	// Schedule a full backup if the encryption keys change, so that a restore needs only the new keys.
	r.FullDue = r.FullDue || !r.On || !slices.Equal(settings.Recipients, r.Settings.Recipients)
	if !r.On || settings.Config != r.Settings.Config {
		r.Failures, r.Unwritable = nil, nil
	}
	if !r.On || !settings.Equal(r.Settings) {
		r.Epoch++
	}
	if settings.MaxLoss == MaxLossOff {
		r.Shipped, r.Gap, r.ChainStart = nil, nil, 0
		delete(r.Failures, taskShip)
	}
	r.Settings, r.Plain = settings, len(settings.Recipients) == 0 && (keysChosen || r.Plain && !moved)
	// After recovering from a lost quorum, the cluster reads its previous backups to learn whether they were encrypted;
	// see checkPrevious. Cancel that check if the operator has now decided on the encryption. Also cancel it if the
	// target has changed or backups were off, because the previous backups may not be found then.
	if r.Previous != "" && (keysChosen || moved || !r.On) {
		r.leavePrevious(!keysChosen)
	}
	r.On, r.NotResumed = true, false
}

// updateWhileOn changes the replicated backup state like update, but fails if backups are off.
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
	s.askForFlush(ctx) // backups can be switched off even if the target is broken
	limited, cancel := context.WithTimeout(ctx, flushTimeout/2)
	defer cancel()
	_, _ = ask[any](limited, s, s.current().Uploader, request{Catalog: true}) // backups are switched off even if this fails
	err := s.updateWhileOn(ctx, func(e *edit) {
		e.On, e.Configured, e.Uploader, e.Failures = false, false, 0, nil
		e.Epoch++
		e.NowJob.end(e.NowJob.Requested, "", errOff)
		e.VerifyJob.end(e.VerifyJob.Requested, "", errOff)
	})
	if errors.Is(err, errOff) {
		if !s.current().NotResumed {
			return admin.Done{Done: "backups were off already"}, nil
		}
		return admin.Done{Done: "backups stay off, which is no longer reported as a problem"}, s.update(ctx, func(e *edit) error {
			e.NotResumed = false
			return nil
		})
	}
	if err == nil {
		s.Log.Info("backup setting changed", "setting", "on", "old", true, "new", false, "by", "request")
	}
	return admin.Done{Done: "backups are off; the files on the target remain"}, err
}

// serveShip makes the uploading member write its pending changes to the target now, and waits for one attempt.
func (s *backups) serveShip(ctx context.Context, _ *http.Request) (any, error) {
	uploader := s.current().Uploader
	if uploader == 0 {
		return nil, refusal("no member uploads backups now")
	}
	_, err := ask[any](ctx, s, uploader, request{Flush: true})
	return admin.Done{Done: "a shipment was attempted"}, err
}

func (s *backups) serveDismiss(ctx context.Context, _ *http.Request) (any, error) {
	done := admin.Done{Done: "no damaged or missing files are reported"}
	err := s.updateWhileOn(ctx, func(e *edit) {
		for i := range e.Damage {
			e.Damage[i].Dismissed = true
			done.Done = "the damaged and missing files are no longer reported"
		}
		if len(e.LostHolds) > 0 {
			done.Done += "; a lost hold is still reported until you run `muster backup release NAME`"
		}
	})
	return done, err
}

// serveJob returns a handler that requests a job, either a full backup or a verification. The callback selects the
// job's field in the replicated backup state.
func (s *backups) serveJob(what string, job func(*backupRecord) *Job) adminapi.Func {
	return func(ctx context.Context, _ *http.Request) (any, error) {
		response := requested{Done: what + " is requested"}
		err := s.updateWhileOn(ctx, func(e *edit) {
			j := job(e.backupRecord)
			j.Requested++
			response.Request = j.Requested
		})
		return response, err
	}
}
