package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/statemachine"
)

// TestRevokeOneRevision checks that revoking a lease deletes the keys that are
// still attached to it, in order and in one revision.
func TestRevokeOneRevision(t *testing.T) {
	d := newDriver(t)
	d.do(&pb.LeaseGrantRequest{ID: 7, TTL: 60})
	d.do(&pb.LeaseGrantRequest{ID: 8, TTL: 60})
	for _, key := range []string{"b", "c", "a", "moved", "freed", "deleted"} {
		d.do(&pb.PutRequest{Key: []byte(key), Lease: 7})
	}
	d.do(&pb.PutRequest{Key: []byte("moved"), Lease: 8})
	d.do(&pb.PutRequest{Key: []byte("freed")})
	d.delete("deleted")
	d.do(&pb.PutRequest{Key: []byte("c"), IgnoreLease: true})
	before, _ := d.Revision()
	r := d.do(&pb.LeaseRevokeRequest{ID: 7})
	if got := r.Response.(*pb.LeaseRevokeResponse).Header.Revision; r.Err != nil || got != before+1 {
		t.Errorf("revoked at revision %d (%v), want %d", got, r.Err, before+1)
	}
	resp := d.get(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	var left []string
	for _, kv := range resp.Kvs {
		left = append(left, string(kv.Key))
	}
	if want := []string{"freed", "moved"}; !slices.Equal(left, want) || resp.Header.Revision != before+1 {
		t.Errorf("remaining keys %q at revision %d, want %q at %d", left, resp.Header.Revision, want, before+1)
	}
	if r := d.do(&pb.LeaseRevokeRequest{ID: 7}); !errors.Is(r.Err, ErrLeaseNotFound) {
		t.Errorf("revoke again: %v, want %v", r.Err, ErrLeaseNotFound)
	}
	d.do(&pb.LeaseGrantRequest{ID: 9, TTL: 60})
	if r := d.do(&pb.LeaseRevokeRequest{ID: 9}); r.Response.(*pb.LeaseRevokeResponse).Header.Revision != before+1 {
		t.Errorf("revoking a lease without keys increased the revision: %v", r.Response)
	}
}

// doAsLeader applies a command of a leader, and returns the error of its reply.
func (d *driver) doAsLeader(cmd []byte, err error) error {
	d.Helper()
	must(d, err)
	d.index++
	res, err := d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: cmd, Wanted: true}})
	must(d, err)
	return res[0].(Reply).Err
}

func remainingTTL(id, remaining int64) *pb.LeaseCheckpointRequest {
	return &pb.LeaseCheckpointRequest{Checkpoints: []*pb.LeaseCheckpoint{{ID: id, Remaining_TTL: remaining}}}
}

// TestLeaseCommandsOfFormerLeader checks that the lease commands of a leader are
// refused before it has taken over the leases, and after the next leader has.
func TestLeaseCommandsOfFormerLeader(t *testing.T) {
	disk := vfs.NewMem()
	must(t, disk.MkdirAll("kv", 0o755))
	d := &driver{TB: t, Store: New(smallOptions(disk))}
	_, err := d.Open("kv")
	must(t, err)
	d.do(&pb.LeaseGrantRequest{ID: 7, TTL: 60})
	if err := d.doAsLeader(EncodeLeaseExpiry(4, 7)); !errors.Is(err, ErrLeaseTerm) {
		t.Errorf("lease expiry before the leader took over: %v", err)
	}
	must(t, d.doAsLeader(EncodeLeaseCheckpoint(4, 1, &pb.LeaseCheckpointRequest{})))
	must(t, d.doAsLeader(EncodeLeaseCheckpoint(4, 2, remainingTTL(7, 30))))
	must(t, d.doAsLeader(EncodeLeaseCheckpoint(6, 3, &pb.LeaseCheckpointRequest{})))
	if err := d.doAsLeader(EncodeLeaseCheckpoint(6, 3, remainingTTL(7, 1))); !errors.Is(err, ErrLeaseTerm) {
		t.Errorf("repeated checkpoint: %v", err)
	}
	must(t, d.Close())

	d.Store = New(smallOptions(disk))
	_, err = d.Open("kv")
	must(t, err)
	defer d.Close()
	if err := d.doAsLeader(EncodeLeaseCheckpoint(4, 4, remainingTTL(7, 1))); !errors.Is(err, ErrLeaseTerm) {
		t.Errorf("checkpoint of a former leader: %v", err)
	}
	if err := d.doAsLeader(EncodeLeaseExpiry(4, 7)); !errors.Is(err, ErrLeaseTerm) {
		t.Errorf("lease expiry by a former leader: %v", err)
	}
	if l, ok := d.Lease(7); !ok || l.Remaining != 30 {
		t.Errorf("lease %v, %v; want 30 seconds remaining", l, ok)
	}
	must(t, d.doAsLeader(EncodeLeaseExpiry(6, 7)))
	if _, ok := d.Lease(7); ok {
		t.Error("the lease still exists")
	}
}

// TestLeaseFollower checks the notifications for a lease that is revoked and
// granted again in one Apply call.
func TestLeaseFollower(t *testing.T) {
	d := newDriver(t)
	d.do(&pb.LeaseGrantRequest{ID: 7, TTL: 5})
	var f follower
	d.FollowLeases(&f)
	var entries []statemachine.Entry
	for _, cmd := range [][]byte{
		encode(t, &pb.LeaseRevokeRequest{ID: 7}),
		encode(t, &pb.LeaseGrantRequest{ID: 7, TTL: 50}),
		encode(t, &pb.LeaseGrantRequest{ID: 7, TTL: 500}), // refused
		encode(t, remainingTTL(7, 40)),
	} {
		d.index++
		entries = append(entries, statemachine.Entry{Index: d.index, Command: cmd})
	}
	_, err := d.Apply(d.index, entries)
	must(t, err)
	want := []leaseNotice{{"gone", Lease{ID: 7}}, {"granted", Lease{ID: 7, TTL: 50}}, {"checkpointed", Lease{ID: 7, TTL: 50, Remaining: 40}}}
	if !slices.Equal(f.log, want) {
		t.Errorf("notifications %v, want %v", f.log, want)
	}
}

// TestRefusedLeaseCommandIsRolledBack checks that the follower is not notified of
// changes that were rolled back.
func TestRefusedLeaseCommandIsRolledBack(t *testing.T) {
	d := newDriver(t)
	var f follower
	d.FollowLeases(&f)
	must(t, d.doAsLeader(EncodeLeaseCheckpoint(3, 5, &pb.LeaseCheckpointRequest{})))
	a := d.applier()
	if _, err := a.grant(&pb.LeaseGrantRequest{ID: 7, TTL: 5}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.checkpoint(9, 1, remainingTTL(7, 3)); err != nil {
		t.Fatal(err)
	}
	a.unversioned.rollback()
	d.put("a", "1")
	if _, ok := d.Lease(7); ok || len(f.log) > 0 || d.leases.order.term != 3 || d.leases.order.seq != 5 {
		t.Errorf("refused commands had effects: lease %v, notifications %v, term %d", ok, f.log, d.leases.order.term)
	}
}

// TestLeaseIDReusedInOneCall checks that a lease that is revoked and granted again
// in one Apply call has only the keys that were attached afterwards.
func TestLeaseIDReusedInOneCall(t *testing.T) {
	d := newDriver(t)
	d.do(&pb.LeaseGrantRequest{ID: 7, TTL: 5})
	d.do(&pb.PutRequest{Key: []byte("old"), Lease: 7})
	before, _ := d.Revision()
	var entries []statemachine.Entry
	for _, cmd := range []proto.Message{
		&pb.LeaseRevokeRequest{ID: 7}, &pb.LeaseGrantRequest{ID: 7, TTL: 5}, &pb.LeaseRevokeRequest{ID: 7},
		&pb.LeaseGrantRequest{ID: 7, TTL: 5}, &pb.PutRequest{Key: []byte("new"), Lease: 7}, &pb.LeaseRevokeRequest{ID: 7},
	} {
		d.index++
		entries = append(entries, statemachine.Entry{Index: d.index, Command: encode(t, cmd)})
	}
	_, err := d.Apply(d.index, entries)
	must(t, err)
	if after, _ := d.Revision(); after != before+3 {
		t.Errorf("%d revisions, want 3", after-before)
	}
	if n := d.get(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}).Count; n != 0 {
		t.Errorf("%d keys remain", n)
	}
}

// TestDamagedLeaseCommand checks that truncated lease commands are refused.
func TestDamagedLeaseCommand(t *testing.T) {
	d := newDriver(t)
	for _, op := range []byte{opLeaseGrant, opLeaseRevoke, opLeaseCheckpoint} {
		for _, cmd := range [][]byte{{op, 1}, {op, 0, 0, 0, 0, 0, 0, 0, 0, 0xff}, {op, 15: 1, 17: 0xff}} {
			if err := d.doAsLeader(cmd, nil); !errors.Is(err, ErrBadCommand) {
				t.Errorf("%x: %v, want %v", cmd, err, ErrBadCommand)
			}
		}
	}
}

// BenchmarkLeaseChurn grants a lease, attaches a key and revokes the lease, in a
// store with 10,000 other leases.
func BenchmarkLeaseChurn(b *testing.B) {
	d := newDriver(b)
	const alive = 10_000
	one := func(i int) {
		d.do(&pb.LeaseGrantRequest{ID: int64(1 + i), TTL: 60})
		d.do(&pb.PutRequest{Key: fmt.Appendf(nil, "key-%d", i), Lease: int64(1 + i)})
	}
	for i := range alive {
		one(i)
	}
	i := alive
	for b.Loop() {
		one(i)
		d.do(&pb.LeaseRevokeRequest{ID: int64(1 + i - alive)})
		i++
	}
}

// BenchmarkLeaseExpiry revokes a thousand leases in one Apply call.
func BenchmarkLeaseExpiry(b *testing.B) {
	d := newDriver(b)
	const many = 1000
	for b.Loop() {
		b.StopTimer()
		var revokes []statemachine.Entry
		for id := range int64(many) {
			d.do(&pb.LeaseGrantRequest{ID: 1 + id, TTL: 60})
			d.do(&pb.PutRequest{Key: fmt.Appendf(nil, "key-%d", id), Lease: 1 + id})
			revokes = append(revokes, statemachine.Entry{Command: encode(b, &pb.LeaseRevokeRequest{ID: 1 + id})})
		}
		d.index++
		for i := range revokes {
			revokes[i].Index = d.index
		}
		b.StartTimer()
		_, err := d.Apply(d.index, revokes)
		must(b, err)
	}
}

// BenchmarkLeaseLifecycle grants leases, attaches a key to each and revokes them,
// all in one Apply call, as when a member catches up. The time should be
// proportional to their number.
func BenchmarkLeaseLifecycle(b *testing.B) {
	for _, many := range []int64{1000, 16_000} {
		b.Run(fmt.Sprint(many), func(b *testing.B) {
			d := newDriver(b)
			for b.Loop() {
				var lives []statemachine.Entry
				for id := range many {
					for _, r := range []proto.Message{
						&pb.LeaseGrantRequest{ID: 1 + id, TTL: 60},
						&pb.PutRequest{Key: fmt.Appendf(nil, "key-%d", id), Lease: 1 + id},
						&pb.LeaseRevokeRequest{ID: 1 + id},
					} {
						d.index++
						lives = append(lives, statemachine.Entry{Index: d.index, Command: encode(b, r)})
					}
				}
				_, err := d.Apply(d.index, lives)
				must(b, err)
			}
			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(int64(b.N)*many), "µs/lease")
		})
	}
}

// The checks of the context are also the points at which the server lets the reads of other clients run.
func TestEachLeaseKeyStopsWithItsContext(t *testing.T) {
	d := newDriver(t)
	d.do(&pb.LeaseGrantRequest{ID: 7, TTL: 60})
	for i := range 2 * mvcc.WorkPerYield {
		d.do(&pb.PutRequest{Key: fmt.Append(nil, i), Lease: 7})
	}
	ctx, cancel := context.WithCancel(t.Context())
	visited := 0
	err := d.EachLeaseKey(ctx, 7, func([]byte) error {
		visited++
		cancel()
		return nil
	})
	if !errors.Is(err, context.Canceled) || visited > mvcc.WorkPerYield {
		t.Errorf("visited %d keys, and got the error %v", visited, err)
	}
}
