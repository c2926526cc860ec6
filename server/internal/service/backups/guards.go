package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// keyRequired is a placeholder for the public keys when earlier backups were encrypted but their keys are unknown. It
// prevents unencrypted backups: it is not a valid key, so no member can write a backup until an operator replaces it.
const keyRequired = "required"

// CheckKeys returns an error if the backups are waiting for an operator to set a public key or disable encryption.
func (s Settings) CheckKeys() error {
	if !slices.Equal(s.Recipients, []string{keyRequired}) {
		return nil
	}
	return refusal(diagnose.NoPublicKey + ": " + chooseKeys)
}

const chooseKeys = "run `muster backup set` with `--encrypt-to KEY`, or choose plain text with `--encrypt-to none`"

// plainByDefault reports whether the backups are in plain text although the operator has not chosen that for their
// target, either with a request or in the members' configuration.
func (r *backupRecord) plainByDefault() bool {
	c := r.Configurations
	configured := c != nil && slices.Equal(c.Latest.Recipients, []string{None}) && c.Latest.HasAddressOf(r.Settings)
	return len(r.Settings.Recipients) == 0 && !r.Plain && !configured
}

var errEncrypted = errors.New("the target has encrypted backups")

// checkPlain returns nil if the cluster may write plain backups to t without asking the operator: either t has no
// encrypted backups, or the newest backup in own, the cluster's series, is plain already. If t has encrypted backups, the
// error wraps errEncrypted. Any other error means that t can't be read.
//
// A cluster can't rely on its own state: it may be new, or restored from a snapshot in etcd's format.
func checkPlain(ctx context.Context, t target.Target, own string) error {
	all, unread := archive.FindSeries(ctx, t)
	if i := slices.IndexFunc(all, func(s *archive.Series) bool { return s.Name == own }); i >= 0 && len(all[i].Fulls) > 0 {
		if encrypted, err := all[i].EndsEncrypted(ctx, t, true); !encrypted && err == nil {
			return nil
		}
	}
	for _, s := range all {
		encrypted, err := s.HoldsEncrypted(ctx, t)
		if encrypted {
			return fmt.Errorf("%w in %s, and this cluster has no public key: %s", errEncrypted, cmp.Or(s.Name, t.String()), chooseKeys)
		}
		unread = cmp.Or(unread, err)
	}
	if unread != nil {
		return fmt.Errorf("it is unknown whether the target has encrypted backups: %.500s; make it readable, or %s",
			unread.Error(), chooseKeys)
	}
	return nil
}

// refusePlain returns an error if a member has found encrypted backups on the target, or could not read it.
func refusePlain(probes []probe) error {
	for _, p := range probes {
		if cause := cmp.Or(p.Encrypted, p.Unreadable); cause != "" {
			return refusal("nothing was changed: " + cause)
		}
	}
	return nil
}

// checkPlain is like the function [checkPlain] for the open target, on which this cluster has the series own. It returns
// nil at once if the cluster has a public key, or the operator has chosen plain text.
func (u *uploader) checkPlain(ctx context.Context, st *state, own *archive.Series) error {
	if !st.plainByDefault() || st.newest() != nil && len(own.Fulls) > 0 {
		return nil
	}
	return checkPlain(ctx, u.target, u.series)
}

// guardPlain is like [uploader.checkPlain], but also asks the other members before the first backup to a directory,
// because each may have its own disk. If there are encrypted backups, guardPlain makes all members wait for the
// operator's choice, and returns errReplaced.
func (u *uploader) guardPlain(ctx context.Context, st *state, own *archive.Series) error {
	err := u.checkPlain(ctx, st, own)
	if err == nil && st.plainByDefault() && st.newest() == nil && st.Settings.IsDirectory() {
		probes := u.probeAll(ctx, st.backupRecord, reachableOthers(u.Node.Status()), probeUnused, "")
		if i := slices.IndexFunc(probes, func(p probe) bool { return p.Encrypted != "" }); i >= 0 {
			err = fmt.Errorf("%w at %s", errEncrypted, probes[i].member.Name)
		}
	}
	if !errors.Is(err, errEncrypted) {
		return err
	}
	u.Log.Warn("no backups are taken", "err", err)
	return cmp.Or(u.update(ctx, func(e *edit) {
		if e.plainByDefault() {
			e.Settings.Recipients = []string{keyRequired}
		}
		e.Epoch++
	}), errReplaced)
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
	return cmp.Or(u.update(ctx, func(e *edit) {
		// Plain backups continue in the new series, even if other series on the target are encrypted.
		e.Plain = e.Plain || len(previous.Fulls) > 0 && len(e.Settings.Recipients) == 0
		e.leavePrevious(encrypted)
	}), errReplaced)
}

// leavePrevious forgets the backup folder used before a quorum recovery, so that backups can start in a new one. If
// needsKey is true and no public key is configured, backups wait until an operator sets a key or turns encryption off.
func (r *backupRecord) leavePrevious(needsKey bool) {
	if needsKey && len(r.Settings.Recipients) == 0 {
		r.Settings.Recipients, r.Plain = []string{keyRequired}, false
	}
	r.Previous, r.Used = "", nil
	r.Epoch++
}
