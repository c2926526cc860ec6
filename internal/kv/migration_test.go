package kv

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
)

func created(key string, revision int64, sub uint32) []etcdsnap.Change {
	return []etcdsnap.Change{
		{
			Sub:      sub,
			KeyValue: &mvccpb.KeyValue{Key: []byte(key), Value: []byte("v"), CreateRevision: revision, ModRevision: revision, Version: 1},
		},
	}
}

func (d *driver) step(step migrationstate.Step, want error) {
	d.Helper()
	if err := d.doAsLeader(EncodeMigration(&step)); !errors.Is(err, want) {
		d.Fatalf("step %+v: %v, want %v", step, err, want)
	}
}

func TestMigrationShowsWholeRevisionsAndRefusesStaleSteps(t *testing.T) {
	d := newDriver(t)
	following, finished := &migrationstate.Control{Phase: migrationstate.Following}, &migrationstate.Control{Phase: migrationstate.Finished}
	d.step(migrationstate.Step{Changes: created("a", 2, 0)}, errStaleStep)
	d.step(migrationstate.Step{Control: following}, nil)
	if err := d.do(&pb.PutRequest{Key: []byte("x")}).Err; !errors.Is(err, ErrMigrating) {
		t.Fatalf("a put during a migration: %v", err)
	}

	first := migrationstate.Step{Seq: 1, Changes: created("a", 2, 0)}
	d.step(first, nil)
	d.step(first, errStaleStep)
	d.expect(all(), "", false, 0)
	last := d.Migration().Last
	d.step(migrationstate.Step{Seq: 1, Control: finished, After: last, Revision: 1}, errStaleStep)
	must(t, d.engine().Live().RemoveAfter(1)) // as after a crash in a later call

	d.step(migrationstate.Step{Seq: 0, After: last, Changes: created("b", 2, 1)}, errStaleStep)
	d.step(migrationstate.Step{Seq: 1, After: last, Changes: created("b", 2, 0)}, ErrBadCommand)
	d.step(migrationstate.Step{Seq: 1, After: last, Changes: created("b", 2, 1), Revision: 2}, nil)
	d.step(migrationstate.Step{Seq: 1, Control: finished, After: d.Migration().Last, Revision: 2}, nil)
	d.put("a", "w")
	d.expect(all(), "a=w@2.3.2 b=v@2.2.1", false, 2)
	d.step(migrationstate.Step{Seq: 2, Control: following}, errStaleStep)
	d.step(migrationstate.Step{Seq: 2, Control: finished, Compacted: 3}, errStaleStep)
	d.step(migrationstate.Step{Seq: 2, Control: finished}, nil)
	d.checkInvariants(t)
}
