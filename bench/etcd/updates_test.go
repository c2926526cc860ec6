package main

import (
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// A server must not win by leaving out work.
func TestUpdaterRejectsWrongEvents(t *testing.T) {
	version := func(n int64, value string) *mvccpb.KeyValue {
		return &mvccpb.KeyValue{Key: []byte("key"), Value: []byte(value), ModRevision: n, Version: n}
	}
	a, b, c := version(1, "a"), version(2, "b"), version(3, "c")
	for fault, events := range map[string][]struct{ kv, prev *mvccpb.KeyValue }{
		"none":                             {{b, nil}, {c, nil}},
		"first event missing":              {{c, nil}},
		"last event missing":               {{b, nil}},
		"repeated event":                   {{b, nil}, {b, nil}, {c, nil}},
		"wrong value":                      {{b, nil}, {version(3, "x"), nil}},
		"event of a failed update missing": {{b, nil}, {c, nil}, {version(5, "e"), nil}},
		"unrequested previous value":       {{b, a}, {c, b}},
	} {
		synctest.Test(t, func(t *testing.T) {
			u := &updater{
				objects:  objects{valueBytes: 1},
				acked:    map[int64]uint32{2: checksum(b.Key, b.Value), 3: checksum(c.Key, c.Value)},
				events:   map[int64]uint32{},
				previous: map[string]uint32{},
				versions: map[string]int64{},
			}
			for _, e := range events {
				u.fail(u.noteEvent(e.kv, e.prev))
			}
			if err := u.verify(t.Context()); (err == nil) != (fault == "none") {
				t.Errorf("with the fault %q: got the error %v", fault, err)
			}
		})
	}
}

func TestUpdaterFindsLostWrites(t *testing.T) {
	o := pods(2)
	kv := func(i, version int) *mvccpb.KeyValue {
		return &mvccpb.KeyValue{Key: []byte(o.key(i)), Value: []byte(o.value(i, version))}
	}
	u := &updater{objects: o, previous: map[string]uint32{o.key(1): checksum(kv(1, 2).Key, kv(1, 2).Value)}}
	for fault, stored := range map[string][]*mvccpb.KeyValue{
		"none":          {kv(0, 0), kv(1, 2)},
		"lost update":   {kv(0, 0), kv(1, 1)},
		"lost key":      {kv(0, 0)},
		"changed value": {kv(0, 1), kv(1, 2)},
	} {
		if err := u.verifyStored(stored); (err == nil) != (fault == "none") {
			t.Errorf("with the fault %q: got the error %v", fault, err)
		}
	}
}
