package backups

import (
	"cmp"
	"context"
	"slices"

	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service"
)

// keyRequired is a placeholder for the public keys when earlier backups were encrypted but their keys are unknown. It
// prevents unencrypted backups: it is not a valid key, so no release can write a backup until an operator replaces it.
// Members running release 0.4.0 also preserve it.
const keyRequired = "required"

// RecordRequiringKey is the initial backup state of a cluster restored from encrypted backups. It marks an encryption
// key as required. The cluster must require [Feature] and [Feature2]. Never change this value, because all restored
// nodes must agree on it.
const RecordRequiringKey = `{"settings":{"encrypt_to":["` + keyRequired + `"]}}`

// CheckKeys returns an error if the backups are waiting for an operator to set a public key or disable encryption.
func (s Settings) CheckKeys() error {
	if !slices.Equal(s.Recipients, []string{keyRequired}) {
		return nil
	}
	return refusal("this cluster has no public key, but its backups may have been encrypted before it was restored or " +
		"re-formed: run `muster backup set` with `--encrypt-to KEY`, or choose plain text with `--encrypt-to none`")
}

// checkPrevious reads the backups written before the cluster was recovered from quorum loss. This proves that the
// target is mounted. It also shows whether they were encrypted, since the surviving member may have missed that
// setting. On success it returns errReplaced to restart the uploader.
func (u *uploader) checkPrevious(ctx context.Context, st *state) error {
	t, err := u.openTarget(ctx, u.policy.Config, target.Options{Create: st.mayCreate(u.self.ID), Folder: st.Previous})
	if err != nil {
		return err
	}
	defer t.Close()
	previous, err := archive.ReadSeries(ctx, t, st.Previous)
	if err != nil {
		return err
	}
	encrypted, err := previous.EndsEncrypted(ctx, t, false)
	if err != nil {
		return err
	}
	return cmp.Or(u.update(ctx, func(e *edit) { e.leavePrevious(encrypted) }), errReplaced)
}

// leavePrevious forgets the backup folder used before a quorum recovery, so that backups can start in a new one. If
// needsKey is true and no public key is configured, backups wait until an operator sets a key or turns encryption off.
func (r *backupRecord) leavePrevious(needsKey bool) {
	if needsKey && len(r.Settings.Recipients) == 0 {
		r.Settings.Recipients = []string{keyRequired}
	}
	r.Previous, r.Used = "", nil
	r.Epoch++
}

// checkRetention rejects the new settings p if they could make a member on an older release delete too many backups. If
// the target changes, release 0.4.0 drops the named restore points missing from the new target. If the retention is
// shortened, 0.3.0 deletes expired files without a grace period.
func (s *backups) checkRetention(r *backupRecord, p policy) error {
	old, st := r.Settings, s.Node.Status()
	if len(r.Holds) > 0 && !p.HasAddressOf(old) && !service.AllSupport(st, service.Release05, reachableOthers(st)...) {
		return refusal("nothing was changed: a member doesn't respond, or runs a release that forgets holds when the " +
			"target changes; upgrade all members, or release the holds")
	}
	before, err := old.parse()
	if err == nil && !p.keep.Covers(before.keep) && p.HasAddressOf(old) && service.AnyLacks(st, service.Release04, st.Members...) {
		return refusal("nothing was changed: a member runs a release that deletes expired backups without a grace period; " +
			"upgrade all members before you shorten the retention")
	}
	return nil
}
