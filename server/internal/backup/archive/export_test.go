package archive

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// This file builds series for the tests of whole restores. Those are in an external package, because package restore
// imports this one.

// SeriesWithTwoWays returns a series with two full backups, from either of which the point can be restored.
// flip changes one bit in each full backup.
func SeriesWithTwoWays(t *testing.T) (_ target.Target, _ *Series, _ Point, flip func()) {
	c := newCluster(t, newFolder(t), 1)
	older := c.full()
	c.work(5)
	c.ship()
	want := c.put("a", "1")
	newer := c.full()
	c.put("a", "2")
	c.ship()
	return c, c.series(), want.Point, func() {
		c.damage(older)
		c.damage(newer)
	}
}

// MispredictedSeries returns a series, a moment for which Predict is wrong, and the right result.
func MispredictedSeries(t *testing.T) (target.Target, *Series, Moment, Point) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	want := c.put("a", "1")
	c.ship()
	for id := range int64(3) { // leases don't change the revision, and Predict reads only the last two files
		c.apply(kv.Encode(&pb.LeaseGrantRequest{ID: id + 1, TTL: 60}))
		if f := c.ship(); id == 0 {
			c.damage(f)
		}
	}
	s, at := c.series(), Moment{Revision: want.Revision}
	if must(Predict(t.Context(), c, s, at, ReadOptions{})).Position == want.Position {
		t.Fatal("the prediction is right, so this test shows nothing")
	}
	return c, s, at, want.Point
}
