package kv

import (
	"testing"

	"github.com/musterhq/muster/statemachine"
)

// A watch may be added before the bump is applied, at a revision that only the lost members had reached.
func TestBumpEndsOpenWatches(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	g := d.NewWatches()
	defer g.Close()
	for _, from := range []int64{0, 3, 20} {
		_, err := g.Add(from, WatchSpec{Key: []byte("a"), From: from})
		must(t, err)
	}
	command, err := EncodeBump(1000)
	must(t, err)
	d.index++
	_, err = d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: command}})
	must(t, err)
	d.put("a", "2")
	if current, compacted := d.Revision(); current != 1003 || compacted != 1002 {
		t.Errorf("the revision is %d, and %d is compacted", current, compacted)
	}
	ended := 0
	for more := true; more; {
		var b *WatchBatch
		b, more, err = g.Poll()
		must(t, err)
		if b != nil && b.Compacted == 1002 {
			ended += len(b.IDs)
		} else if b != nil {
			t.Errorf("got %+v", b)
		}
	}
	if ended != 3 {
		t.Errorf("%d of 3 watches have ended", ended)
	}
}
