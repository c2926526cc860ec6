package backups

import (
	"context"
	"strings"
	"testing"
)

func TestFailureIsAlsoStoredForEarlierReleases(t *testing.T) {
	for _, tt := range []struct {
		task  task
		forms int
		want  string
	}{
		{taskShip, 2, `"failed_tasks":{"ship":`},
		{taskShip, 2, `"failures":{"ship changes":`},
		{taskMerge, 1, `"failed_tasks":{"merge":`},
	} {
		s := serviceInMemory(t)
		c, u := s.journal.(*memoryCluster), newUploader(s, s.current())
		_ = u.attempt(t.Context(), tt.task, &backoff{}, func(context.Context) error { return errNoSpace })
		if err := u.update(t.Context(), func(e *edit) { e.FullDue = !e.FullDue }); err != nil {
			t.Fatal(err)
		}
		stored := string(c.state.Record)
		if !strings.Contains(stored, tt.want) || strings.Count(stored, `"fail`) != tt.forms || !s.current().hasFailed(tt.task) {
			t.Errorf("the record is %s, want %s", stored, tt.want)
		}
	}
}

func TestFailureOfAnEarlierReleaseIsCleared(t *testing.T) {
	for code, key := range map[task]string{
		taskOpen: "use the target", taskShip: "ship changes", taskFull: "take a full backup", taskVerify: "verify a backup",
		taskScrub: "check the files on the target", taskExpire: "delete expired backups",
	} {
		s := serviceInMemory(t)
		c := s.journal.(*memoryCluster)
		_, _ = c.Propose(t.Context(), []byte(`{"failures":{"`+key+`":{"member":"n2","error":"gone"}}}`))
		if !s.current().hasFailed(code) {
			t.Errorf("%q is not understood", key)
		}
		err := newUploader(s, s.current()).attempt(t.Context(), code, &backoff{}, func(context.Context) error { return nil })
		if err != nil || strings.Contains(string(c.state.Record), "gone") {
			t.Errorf("the record is %s (%v)", c.state.Record, err)
		}
	}
}
