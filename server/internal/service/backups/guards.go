package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/archive"
	"github.com/musterhq/muster/server/internal/target"
)

// minRecoveredTerm is below the term of every cluster that was restored or re-formed, and above that of all others.
// See [muster.Node.Lead].
const minRecoveredTerm = 1 << 40

// checkPlainText returns an error if a restored or re-formed cluster is about to write its first backup without
// encryption, although the backups of its predecessor are encrypted. A restore brings back no settings, and the member
// around which a cluster was re-formed may have missed the last ones.
func (u *uploader) checkPlainText(ctx context.Context, st *state) error {
	members := u.Node.Status()
	if !st.Automatic || len(u.policy.Recipients) > 0 || st.newest() != nil || members.Term < minRecoveredTerm {
		return nil
	}
	return checkPredecessor(ctx, u.target, members)
}

// refusePlainText makes the check of checkPlainText for the new target of p, so that the request to set it fails.
// If this member can't read the target in time, the check is left to the uploader.
func (s *backups) refusePlainText(ctx context.Context, p policy) error {
	members := s.Node.Status()
	if len(p.Recipients) > 0 || members.Term < minRecoveredTerm {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout/4) // the probes need the rest
	defer cancel()
	t, err := s.openTarget(ctx, p.Config, target.Options{DataDir: s.DataDir})
	if err == nil {
		defer t.Close()
		err = checkPredecessor(ctx, t, members)
	}
	if errors.Is(err, errNoPublicKey) {
		return refusal("nothing was changed: " + err.Error())
	}
	return nil
}

var errNoPublicKey = errors.New("this cluster has no public key: " +
	"run `muster backup set` with `--encrypt-to KEY`, or choose plain text with `--encrypt-to none`")

// checkPredecessor returns errNoPublicKey if the newest full backup that the cluster's predecessor wrote to t is
// encrypted.
func checkPredecessor(ctx context.Context, t target.Target, members *cluster.Status) error {
	id := "" // a restored cluster has only the name of its predecessor
	if members.Generation > 0 {
		id = members.ClusterID.String()
	}
	all, err := archive.FindSeries(ctx, t)
	var last archive.File
	for _, s := range all {
		if n := len(s.Fulls); n > 0 && strings.HasPrefix(s.Name, archive.SeriesPrefix(members.Cluster, id)) &&
			s.Fulls[n-1].Time.After(last.Time) {
			last = s.Fulls[n-1]
		}
	}
	encrypted := false
	if last.Name != "" && !errors.Is(err, target.ErrUnavailable) {
		encrypted, err = archive.IsEncrypted(ctx, t, last)
	}
	switch {
	case errors.Is(err, target.ErrUnavailable): // other errors may be about the folders of other clusters
		return err
	case encrypted:
		return fmt.Errorf("the earlier backup %s is encrypted, but %w", last.Name, errNoPublicKey)
	}
	return ctx.Err()
}

// checkRetention returns an error if p shortens the retention of the settings old while a member runs a release
// without a grace period. If that member uploads, it deletes the expired files at once.
func (s *backups) checkRetention(ctx context.Context, old Settings, p policy) error {
	before, err := old.parse()
	if err != nil || p.keep.Covers(before.keep) || !p.HasAddressOf(old) || s.Node.Status().Features.Has(Feature2) {
		return nil
	}
	_, errs := s.askForDisks(ctx)
	if slices.ContainsFunc(errs, isFromEarlierRelease) {
		return refusal("nothing was changed: a member runs a release that deletes expired backups without a grace period; " +
			"upgrade all members before you shorten the retention")
	}
	return nil
}

// isFromEarlierRelease reports whether an error of askForDisks means that the member lacks [Feature2]. Such a member
// doesn't know the request.
func isFromEarlierRelease(err error) bool { return errors.As(err, new(refusal)) }
