package space

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// measured is a store of which only the size counts.
type measured struct {
	used, after int64
	written     int64
	reclaimed   int
	alarms      []*pb.AlarmMember
}

func (m *measured) Used() int64               { return m.used }
func (m *measured) Written() int64            { return m.written }
func (m *measured) Alarms() []*pb.AlarmMember { return m.alarms }
func (m *measured) Reclaim(context.Context) error {
	m.reclaimed++
	m.used = m.after
	return nil
}

func (m *measured) MinContent() int64                             { return m.used }
func (m *measured) WasEverOn() bool                               { return false }
func (m *measured) MeasureContent(context.Context) (int64, error) { return m.after, nil }

func TestQuotaCounts(t *testing.T) {
	m := &measured{used: 500, written: 10_000}
	q := NewStoreQuota(1000, m, m)
	if !q.Admit(499) || q.Admit(500) {
		t.Error("500 of 1000 bytes are used, and a request of 499 is refused or one of 500 taken")
	}
	m.written, m.used = m.written+100, m.used+100
	if !q.Admit(399) || q.Admit(400) {
		t.Error("what was written since the measurement doesn't count")
	}
	if m.used = 550; q.isExceeded(t.Context()) || !q.Admit(449) || q.Admit(450) {
		t.Error("what was measured doesn't take the place of what was counted")
	}
}

// A defragmentation must leave room for the request that was refused, although the store is below its quota.
func TestQuotaReclaimsOnRequestIfSpaceIsShort(t *testing.T) {
	m := &measured{used: 950, after: 500}
	q := NewStoreQuota(1000, m, m)
	if err := q.Reclaim(t.Context()); err != nil || m.reclaimed != 0 {
		t.Fatalf("reclaimed %d times without need, %v", m.reclaimed, err)
	}
	if q.Admit(60) {
		t.Fatal("a request that doesn't fit was admitted")
	}
	if err := q.Reclaim(t.Context()); err != nil || m.reclaimed != 1 || !q.Admit(60) {
		t.Errorf("reclaimed %d times after a refusal, %v", m.reclaimed, err)
	}
	m.alarms = []*pb.AlarmMember{{Alarm: pb.AlarmType_NOSPACE, MemberID: 1}}
	if err := q.Reclaim(t.Context()); err != nil || m.reclaimed != 2 {
		t.Errorf("reclaimed %d times with the alarm raised, %v", m.reclaimed, err)
	}
}
