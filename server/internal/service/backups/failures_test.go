package backups

import (
	"context"
	"strings"
	"testing"
)

func TestFailureInAnOldRecordIsReadAndCleared(t *testing.T) {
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
