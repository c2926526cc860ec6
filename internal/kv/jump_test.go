package kv

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/statemachine"
)

func year(y int) time.Time { return time.Date(y, 3, 1, 0, 0, 0, 0, time.UTC) }

func TestJumpRevisionIsWithinItsBoundsAndGrowsWithAnyClock(t *testing.T) {
	for _, y := range []int{1, 1970, 2000, 2027, 2050, 2060, 2200, 9999} {
		for _, least := range []int64{MinJump + 2, 7e12, 95e12, JumpLimit, maxBumpedRevision} {
			first, second := JumpRevision(least, year(y)), JumpRevision(least, year(y).Add(2*time.Second))
			if first < least || least < JumpLimit && second >= JumpLimit || second < first+50_000 {
				t.Errorf("at least %d in %d: got %d, and %d two seconds later", least, y, first, second)
			}
		}
		if got := JumpRevision(JumpLimit-1, year(y)); got != JumpLimit-1 {
			t.Errorf("just below the limit in %d: got %d", y, got)
		}
	}
}

// Right after a jump, a cluster's revision exceeds the one that the clock gives. If its data is restored then, a later
// restore must still get a higher revision than an earlier one, also after several jumps in a row.
func TestJumpRevisionNeverFallsWhileTheClockCatchesUp(t *testing.T) {
	data := int64(2)
	for range 5 {
		last := int64(0)
		for now := year(2027); now.Before(year(2027).AddDate(0, 0, 5)); now = now.Add(time.Minute) {
			next := JumpRevision(data+MinJump, now)
			if next < last+60*25_000 {
				t.Fatalf("data at %d: %d at %v, and %d a minute earlier", data, next, now, last)
			}
			last = next
		}
		data = JumpRevision(data+MinJump, year(2027))
	}
}

// applyEncoded applies one command, and returns the error of its reply.
func (d *driver) applyEncoded(t *testing.T, command []byte) error {
	t.Helper()
	d.index++
	results, err := d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: command, Wanted: true}})
	must(t, err)
	return results[0].(Reply).Err
}

func TestStoreRefusesWritesUntilItsOneJump(t *testing.T) {
	old := newDriver(t)
	old.put("a", "1")
	for compact, wantCompacted := range map[bool]int64{true: 9e12, false: 0} {
		d := importFile(t, exportFile(t, old.Store), FoundingOptions{JumpAbove: 8e13, MarkCompacted: compact})
		put, _ := Encode(&pb.PutRequest{Key: []byte("a")})
		if err := d.applyEncoded(t, put); !errors.Is(err, ErrJumpDue) || !d.JumpDue() {
			t.Errorf("a put before the jump: %v", err)
		}
		if next := d.NextJump(year(2027)); next < 8e13+MinJump {
			t.Errorf("the jump would end at %d", next)
		}
		must(t, d.applyEncoded(t, EncodeJump(9e12)))
		must(t, d.applyEncoded(t, put))
		must(t, d.applyEncoded(t, EncodeJump(10e12))) // of a former leader
		if current, compacted := d.Revision(); current != 9e12+1 || compacted != wantCompacted || d.JumpDue() {
			t.Errorf("the revision is %d, and %d is compacted", current, compacted)
		}
	}
}

// Earlier releases must refuse the command. If they could decode it, they would compact.
func TestInitialRetentionIsNoCompactionForEarlierReleases(t *testing.T) {
	command := EncodeInitialRetention()
	if command[0] != opCompaction || proto.Unmarshal(command[1:], new(pb.CompactionRequest)) == nil {
		t.Errorf("earlier releases would not refuse %x", command)
	}
	d := newDriver(t)
	must(t, d.applyEncoded(t, command))
	if current, compacted := d.Revision(); !d.HasInitialRetention() || current != 1 || compacted != 0 {
		t.Errorf("recorded: %t; the revision is %d, and %d is compacted", d.HasInitialRetention(), current, compacted)
	}
}
