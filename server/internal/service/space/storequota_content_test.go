package space

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowBackups takes ten seconds to measure its content, and like the store remembers the result.
type slowBackups struct {
	content  int64
	measured atomic.Int64
}

func (*slowBackups) WasEverOn() bool     { return true }
func (b *slowBackups) MinContent() int64 { return b.measured.Load() }

func (b *slowBackups) MeasureContent(context.Context) (int64, error) {
	time.Sleep(10 * time.Second)
	b.measured.Store(b.content)
	return b.content, nil
}

// Requests are admitted while a large store is measured. They must not be admitted again during each further measurement.
func TestASlowMeasurementCountsUntilTheNextCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backups := &slowBackups{content: 1100}
		q := NewStoreQuota(1000, &measured{used: 1200}, backups)
		if !q.Admit(1) {
			t.Error("a request is refused before the content is known")
		}
		time.Sleep(time.Minute)
		if q.Admit(1) {
			t.Error("a request is admitted although the content exceeds the quota")
		}
		time.Sleep(time.Minute)
		if backups.measured.Store(0); !q.Admit(1) { // as after a compaction
			t.Error("a measurement from before the compaction refuses a request")
		}
		time.Sleep(time.Minute)
	})
}

// compactedMidway is a full store that an operator empties while its first measurement runs.
type compactedMidway struct {
	measured
	compacted bool
}

func (*compactedMidway) MinContent() int64 { return 0 }

func (s *compactedMidway) MeasureContent(context.Context) (int64, error) {
	if s.compacted {
		return 100, nil
	}
	s.compacted = true
	return 1100, nil
}

func TestAnOutdatedMeasurementDoesNotRaiseTheAlarmAgain(t *testing.T) {
	s := &compactedMidway{measured: measured{used: 1200, after: 1200}}
	if NewStoreQuota(1000, s, s).isExceeded(t.Context()) {
		t.Error("the quota counts as exceeded after the compaction")
	}
}
