package backups

import (
	"context"
	"strings"
	"testing"
)

func TestFailureHasALegacyKeyOnlyBesideAnEarlierRelease(t *testing.T) {
	for _, tt := range []struct {
		task     task
		released bool
		want     string
	}{
		{taskShip, false, `"failed_tasks":{"ship":`},
		{taskShip, true, `"failures":{"ship changes":`},
		{taskMerge, true, `"failed_tasks":{"merge":`},
	} {
		s := serviceInMemory(t)
		c, u := s.journal.(*memoryCluster), newUploader(s, s.current())
		c.released = tt.released
		_ = u.attempt(t.Context(), tt.task, &backoff{}, func(context.Context) error { return errNoSpace })
		if err := u.update(t.Context(), func(e *edit) { e.FullDue = !e.FullDue }); err != nil {
			t.Fatal(err)
		}
		stored := string(c.state.Record)
		if !strings.Contains(stored, tt.want) || strings.Count(stored, `"fail`) != 1 || !s.current().hasFailed(tt.task) {
			t.Errorf("the record is %s, want %s", stored, tt.want)
		}
	}
}

func TestFailureOfAnEarlierReleaseIsCleared(t *testing.T) {
	for i, key := range []string{
		"use the target", "ship changes", "take a full backup", "verify a backup",
		"check the files on the target", "store the catalog", "merge small files", "delete expired backups",
	} {
		s := serviceInMemory(t)
		c := s.journal.(*memoryCluster)
		_, _ = c.Propose(t.Context(), []byte(`{"failures":{"`+key+`":{"member":"n2","error":"gone"}}}`))
		if !s.current().hasFailed(tasks[i]) {
			t.Errorf("%q is not understood", key)
		}
		err := newUploader(s, s.current()).attempt(t.Context(), tasks[i], &backoff{}, func(context.Context) error { return nil })
		if err != nil || strings.Contains(string(c.state.Record), "gone") {
			t.Errorf("the record is %s (%v)", c.state.Record, err)
		}
	}
}
