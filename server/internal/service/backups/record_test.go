package backups

import (
	"context"
	"encoding/json"
	"log/slog"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/statemachine"
)

// memoryCluster is the node and the journal of member 1. It applies proposals at once, and the other
// members pass every probe.
type memoryCluster struct {
	otherMembers
	journal.Store
	state journal.State
}

func (c *memoryCluster) State() *journal.State { return new(c.state) }

func (*memoryCluster) Encode(c journal.Command) ([]byte, error) { return c.Record, nil }

func (c *memoryCluster) Ask(context.Context, cluster.NodeID, []byte) ([]byte, error) {
	return json.Marshal(probeResponse{Marker: "shared"})
}

func (c *memoryCluster) Propose(_ context.Context, record []byte) (statemachine.Result, error) {
	c.state.Record = record
	c.state.Version++
	return kv.Reply{}, nil
}

// serviceInMemory returns the service of a memoryCluster in which backups are on and member 2 uploads.
func serviceInMemory(t *testing.T) *backups {
	c := &memoryCluster{}
	s := &backups{journal: c, Member: &service.Member{
		Node: c, Log: slog.New(slog.DiscardHandler), RequestTimeout: time.Hour, ElectionTimeout: time.Hour,
	}}
	err := s.update(t.Context(), func(e *edit) error {
		e.set(Settings{Config: target.Config{Location: t.TempDir()}}, false, "series", c.Status(), time.Now())
		e.Uploader = 2
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// A full backup may take longer than any pause between two replacements, and would never end.
func TestUploaderIsNotReplacedForTheFailureOfItsPredecessor(t *testing.T) {
	s := serviceInMemory(t)
	_ = newUploader(s, s.current()).attempt(t.Context(), taskFull, &backoff{}, func(context.Context) error { return errMigrating })
	for range 2 {
		a := assigner{backups: s} // without a pause
		if err := a.step(t.Context(), s.current()); err != nil || s.current().Uploader != 3 {
			t.Fatalf("member %v uploads (%v), want member 3", s.current().Uploader, err)
		}
	}
}

func TestJobFailsOnlyAfterASecondMemberHasFailed(t *testing.T) {
	s := serviceInMemory(t)
	if err := newUploader(s, s.current()).update(t.Context(), func(e *edit) { e.NowJob.Requested++ }); err != nil {
		t.Fatal(err)
	}
	for _, wantDone := range []uint64{0, 1} {
		_ = newUploader(s, s.current()).attempt(t.Context(), taskFull, &backoff{}, func(context.Context) error { return errNoSpace })
		if st := s.current(); st.Uploader != 3 || st.NowJob.Done != wantDone {
			t.Fatalf("member %v uploads, with the job %+v; want member 3, and %d done", st.Uploader, st.NowJob, wantDone)
		}
	}
}

func TestRunningBackupFulfillsARequestOnlyIfNothingHasChanged(t *testing.T) {
	taken := journal.Position{Seq: 2}
	for name, tt := range map[string]struct {
		end           journal.Position
		fullDue, done bool
	}{
		"no change": {taken, false, true},
		"a write":   {taken.Next(1, 1), false, false},
		"new keys":  {taken, true, false},
	} {
		e := edit{backupRecord: &backupRecord{NowJob: Job{Requested: 1}}, journal: &journal.State{End: tt.end}}
		e.FullDue = tt.fullDue
		if e.setVerified(full{Position: taken}); e.NowJob.pending() == tt.done {
			t.Errorf("%s: job %+v", name, e.NowJob)
		}
	}
}

// A member that restarts may apply the report of its last failure only while it opens the target.
func TestSuccessEndsAFailureThatWasAppliedMeanwhile(t *testing.T) {
	s := serviceInMemory(t)
	u := newUploader(s, s.current())
	err := u.attempt(t.Context(), taskOpen, &backoff{}, func(ctx context.Context) error {
		return u.update(ctx, func(e *edit) { e.Failures = map[task]failure{taskOpen: {Error: "gone"}} })
	})
	if failures := s.current().Failures; err != nil || len(failures) > 0 {
		t.Errorf("failures %v, error %v", failures, err)
	}
}

func TestBucketOnAnotherServerIsAnotherTarget(t *testing.T) {
	r, members := backupRecord{}, otherMembers{}.Status()
	r.set(Settings{Config: target.Config{Location: "s3://bucket", Endpoint: "old.example"}}, false, "series", members, time.Now())
	r.Verified = &full{}
	r.set(Settings{Config: target.Config{Location: "s3://bucket", Endpoint: "new.example"}}, false, "series", members, time.Now())
	if r.Verified != nil {
		t.Error("the backup on the old server still counts")
	}
}

func TestGapsBetweenShippedFiles(t *testing.T) {
	for name, tt := range map[string]struct {
		files        [][2]uint64 // the full backup is at position 2
		gap, fullDue bool
	}{
		"adjacent files":                     {[][2]uint64{{1, 3}, {3, 5}}, false, false},
		"overlap after a proposal timed out": {[][2]uint64{{1, 3}, {3, 5}, {3, 6}}, false, false},
		"dropped changes":                    {[][2]uint64{{1, 3}, {4, 5}}, true, true},
		"first file begins after the backup": {[][2]uint64{{3, 5}}, false, true},
	} {
		var r backupRecord
		for _, f := range tt.files {
			r.addShipped(archive.File{From: journal.Position{Seq: f[0]}, To: journal.Position{Seq: f[1]}})
		}
		now := time.Now()
		r.Verified = &full{Full: Full{Time: now}, Position: journal.Position{Seq: 2}} // its upload has ended last
		if due := !r.nextFull(time.Hour, now).After(now); (r.Gap != nil) != tt.gap || due != tt.fullDue {
			t.Errorf("%s: gap %v, full backup due: %t", name, r.Gap, due)
		}
	}
}

func TestSeriesRecordsItsParent(t *testing.T) {
	encoded, _ := Restored{HadBackups: true, Parent: "restored"}.Record()
	r, err := decodeRecord([]byte(encoded))
	if err != nil {
		t.Fatal(err)
	}
	members := otherMembers{}.Status()
	start := func(name, want string) {
		t.Helper()
		if r.startSeries(name, members, time.Now()); r.Parent != want {
			t.Errorf("the parent of %s is %q, want %q", name, r.Parent, want)
		}
	}
	start("first", "restored")
	start("first", "restored") // on another target
	start("copy", "first")
	members.Generation++
	start("recovered", "copy")
	members.Generation++
	start("recovered again", "copy") // the former series was never written
}
