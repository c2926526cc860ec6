package space

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// slowBackups takes ten seconds to measure a content of this size.
type slowBackups int64

func (slowBackups) WasEverOn() bool   { return true }
func (slowBackups) MinContent() int64 { return 0 }

func (b slowBackups) MeasureContent(context.Context) (int64, error) {
	time.Sleep(10 * time.Second)
	return int64(b), nil
}

// Requests are admitted while a large store is measured. They must not be admitted again during each further measurement.
func TestASlowMeasurementCountsUntilTheNextCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &measured{used: 1200}
		q := NewStoreQuota(1000, m, slowBackups(1100))
		if !q.Admit(1) {
			t.Error("a request is refused before the content is known")
		}
		time.Sleep(time.Minute)
		if q.Admit(1) {
			t.Error("a request is admitted although the content exceeds the quota")
		}
		time.Sleep(time.Minute)
		if m.compacted++; !q.Admit(1) {
			t.Error("a measurement from before the compaction refuses a request")
		}
		time.Sleep(time.Minute)
	})
}

// compactedMidway is a full store that an operator empties while its first measurement runs.
type compactedMidway struct {
	measured
	calls int
}

func (*compactedMidway) MinContent() int64 { return 0 }

func (s *compactedMidway) MeasureContent(context.Context) (int64, error) {
	if s.compacted > 0 {
		return 100, nil
	}
	if s.calls++; s.calls == 1 {
		s.compacted = 1
	}
	return 1100, nil
}

func TestAnOutdatedMeasurementDoesNotRaiseTheAlarmAgain(t *testing.T) {
	s := &compactedMidway{measured: measured{used: 1200, after: 1200}}
	if NewStoreQuota(1000, s, s).isExceeded(t.Context()) {
		t.Error("the quota counts as exceeded after the compaction")
	}
}
