package sim

import (
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/history"
)

// watcher is a simulated client with one watch. It switches between members, and resumes the watch at the next revision
// each time.
type watcher struct {
	w        *World
	key, end string // as in a range request
	prev     bool   // asks for the previous values
	next     int64  // first revision whose events it hasn't got

	p     *process // nil while it has no watch
	group *kv.Watches
}

const watchID = 1

// startWatchers starts clients that watch all keys, some keys, or one key.
func (w *World) startWatchers() {
	for i := range 4 {
		v := &watcher{w: w, key: "k/", end: "k0", prev: i%2 == 0, next: 1}
		switch i {
		case 1:
			v.key, v.end = keyName(w.rng.IntN(len(keyNames))), ""
		case 2:
			v.key, v.end = lockKey, ""
		case 3:
			v.key, v.end = "k/c", "\x00"
		}
		w.watchers = append(w.watchers, v)
		v.scheduleNext()
	}
}

func (v *watcher) scheduleNext() {
	v.w.after(20*millisecond+v.w.jitter(250*millisecond), "watcher", func() {
		if v.w.healing {
			return
		}
		if v.p != nil && v.w.rng.IntN(12) == 0 {
			v.leave()
			if v.w.rng.IntN(3) == 0 { // the client has lost its latest events
				v.next = max(v.next-v.w.rng.Int64N(30), 1)
			}
		}
		if v.p == nil {
			if p := v.w.randomMember(); p != nil {
				v.begin(p)
			}
		}
		v.look()
		v.scheduleNext()
	})
}

// begin starts the watch at p.
func (v *watcher) begin(p *process) {
	k, ok := p.machine.(*keyspace)
	if !ok || !p.alive() {
		return
	}
	g := k.store.NewWatches()
	spec := kv.WatchSpec{Key: []byte(v.key), From: v.next, PrevKV: v.prev}
	if v.end != "" {
		spec.End = []byte(v.end)
	}
	if _, err := g.Add(watchID, spec); err != nil {
		v.w.fail("%s: a watch doesn't begin: %v", p, err)
		return
	}
	if v.next > 1 {
		v.w.saw(watchMoved)
	}
	v.p, v.group = p, g
}

func (v *watcher) leave() {
	if v.p != nil {
		v.group.Close()
		v.p, v.group = nil, nil
	}
}

// look reads all pending events of the watch.
func (v *watcher) look() {
	if v.p == nil || !v.p.alive() || v.p.node.paused() {
		return
	}
	for v.group != nil && v.w.failure == "" {
		if v.w.rng.IntN(4) == 0 { // as if the client asked for progress
			v.progress()
		}
		b, more, err := v.group.Poll()
		if err != nil {
			v.w.fail("%s: watch of %s: %v", v.p, v.key, err)
			return
		}
		if b != nil {
			v.checkEvents(b)
		} else if !more {
			break
		}
	}
	if v.group != nil {
		v.progress()
	}
}

// checkEvents checks that a watch gets the changes in the log, in order, without
// gaps or repetitions, and never a part of a revision.
func (v *watcher) checkEvents(b *kv.WatchBatch) {
	t := &v.w.checker.keys
	if b.Compacted != 0 {
		if v.next >= b.Compacted || b.Compacted > t.now.Compacted {
			v.w.fail("%s: watch of %s from revision %d hears that %d is compacted; the log says %d", v.p, v.key, v.next, b.Compacted, t.now.Compacted)
		}
		v.w.saw(watchCompacted)
		v.next = b.Compacted
		v.leave()
		return
	}
	last := b.Events[len(b.Events)-1].GetKv().GetModRevision()
	if want := v.wanted(last); len(want) != len(b.Events) || !slices.EqualFunc(b.Events, want, v.same) {
		v.w.fail("%s: watch of %s from revision %d is told %v, want %v", v.p, v.key, v.next, b.Events, want)
	}
	if b.Revision < last || b.Revision > t.now.Rev {
		v.w.fail("%s: watch of %s is told of revision %d in the name of %d, and there are %d", v.p, v.key, last, b.Revision, t.now.Rev)
	}
	v.next = last + 1
}

// wanted returns the events that the watch must get for the revisions in [v.next, last].
func (v *watcher) wanted(last int64) (es []history.Event) {
	all := v.w.checker.keys.events
	from, _ := slices.BinarySearchFunc(all, v.next, func(e history.Event, rev int64) int { return cmp.Compare(e.KV.Mod, rev) })
	for _, e := range all[from:] {
		k := e.KV.Key
		if e.KV.Mod <= last && (k == v.key || v.end != "" && k > v.key && (v.end == "\x00" || k < v.end)) {
			es = append(es, e)
		}
	}
	return es
}

func (v *watcher) same(got *mvccpb.Event, want history.Event) bool {
	if history.VersionOf(got.GetKv()) != want.KV || (got.GetType() == mvccpb.Event_DELETE) != (want.KV.Version == 0) {
		return false
	}
	switch had := got.GetPrevKv(); {
	case had == nil:
		return !v.prev || want.Prev == nil || want.KV.Mod-1 < v.w.checker.keys.now.Compacted
	case want.Prev == nil:
		return false
	default:
		return v.prev && history.VersionOf(had) == *want.Prev
	}
}

// progress checks that the watch has delivered every event up to its progress revision, because a client would resume
// after that revision.
func (v *watcher) progress() {
	rev, ok := v.group.Progress(watchID)
	if !ok || rev < v.next {
		return
	}
	if missed := v.wanted(rev); len(missed) > 0 {
		v.w.fail("%s: watch of %s has come to revision %d, but was not told of %v", v.p, v.key, rev, missed)
	}
	v.next = rev + 1
}

// checkWatches checks that each watch has got every event at the end of the run.
func (w *World) checkWatches() {
	for _, v := range w.watchers {
		for range 2 { // the first response may be that the revision is compacted
			if v.p == nil && w.leader() != nil {
				v.begin(w.leader())
			}
			v.look()
		}
		if missed := v.wanted(w.checker.keys.now.Rev); len(missed) > 0 {
			w.fail("watch of %s through %v: in the end it was not told of %v", v.key, v.p, missed)
		}
	}
}
