package backups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/kvshared/journal"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/archive"
	"github.com/musterhq/muster/server/internal/service/hashcheck"
)

// takeFull uploads a full backup. It fails and leaves no file if other members contradict the backup's hash.
func (u *uploader) takeFull(ctx context.Context) error {
	if err := u.readIndex(ctx); err != nil {
		return err
	}
	_ = u.target.Clean(ctx, u.series, leftoverAge) // interrupted uploads may fill the target
	if err := u.learnMarkers(ctx); err != nil {
		return err
	}
	var taken full
	reports := u.current().Damage
	err := u.view(ctx, u.journal.ViewForScan, func(ctx context.Context, v journal.View, r *backupRecord) error {
		began, now := time.Now(), u.Clock.Now()
		u.requestShipping()
		st, err := v.State()
		if err != nil {
			return err
		}
		// The survey starts before the upload, because a compaction changes the other members' hashes.
		members, at := u.Node.Status(), kv.KeysHash{Revision: st.Revision, Compacted: st.Compacted}
		survey := compare.StartSurvey(ctx, members, hashcheck.KeysAt(u.Node, at))
		defer survey.Close()
		file, summary, err := archive.WriteFull(ctx, u.target, v, archive.FullOptions{
			WriteOptions: u.writeOptions(), Time: now, SizeHint: u.Store.Used(),
			Progress: u.work.begin("uploading a full backup"),
			Confirm: func(s archive.Summary) (err error) {
				verdict := survey.Finish(uint64(s.Hash), max(time.Since(began), u.RequestTimeout))
				taken.Agreed, err = agreedBy(members, verdict, st.Revision)
				return err
			},
		})
		taken.Full = Full{Name: file.Name, Time: file.Time, Revision: file.Revision, Bytes: file.Size, Member: u.self.Name}
		taken.Position, taken.Summary, taken.Job, taken.Took = file.To, summary, r.NowJob.Requested, time.Since(began)
		return err
	})
	if err != nil {
		return err
	}
	return u.update(ctx, func(e *edit) {
		// Damage that was found meanwhile may be in changes that follow this backup.
		same := slices.EqualFunc(e.Damage, reports, func(a, b damage) bool { return a.Text == b.Text })
		e.Uploaded, e.FullDue = &taken, e.FullDue && !same
	})
}

// agreedBy returns the name of another member that has this member's hash, or "" if none has responded: a cluster
// whose other members are down needs its backup most. It returns an error if the hashes differ, unless a majority
// shows that this member is right.
func agreedBy(members *cluster.Status, v compare.Verdict, revision int64) (string, error) {
	otherNames := func(ids []cluster.NodeID) (names []string) {
		for _, id := range ids {
			if m, _ := members.Member(id); id != members.Self.ID {
				names = append(names, m.Name)
			}
		}
		return names
	}
	agreeing := otherNames(v.Agreeing())
	switch {
	case v.Undecided():
		return "", fmt.Errorf("the keys at revision %d differ from those of %s, and no majority shows which are right",
			revision, strings.Join(otherNames(v.Compared), " or "))
	case slices.Contains(v.Wrong, members.Self.ID):
		return "", fmt.Errorf("the keys at revision %d differ from those of %s", revision, strings.Join(agreeing, " and "))
	}
	return cmp.Or(agreeing...), nil
}
