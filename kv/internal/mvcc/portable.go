package mvcc

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kvshared/etcdsnap"
)

// IsBefore reports whether key is the Pebble key of a version or an index entry from before a revision.
func IsBefore(key []byte, revision int64) bool {
	r, ok := revisionOf(key)
	return ok && r.Main < revision
}

// IsRetained reports whether [VisitRetained] would visit a version or an index entry. It overwrites key. The caller
// must check the iterator's error.
func IsRetained(it *pebble.Iterator, key []byte, compacted int64) bool {
	want, ok := revisionOf(key)
	if !ok || want.Main >= compacted {
		return it.SeekGE(key) && bytes.Equal(it.Key(), key)
	}
	prefix := prefixOf(key)
	if !it.SeekGE(AppendSuffix(prefix, Revision{Main: compacted, Sub: Newest})) {
		return false
	}
	return bytes.Equal(it.Key(), AppendSuffix(prefix, want)) && !isTombstone(it)
}

func isTombstone(it *pebble.Iterator) bool {
	value := it.LazyValue()
	return value.Len() == 0
}

// VisitCompacted visits the Pebble keys of the versions that [VisitRetained] leaves out, or those of their index
// entries. visit may change its argument, but must not keep it.
func VisitCompacted(ctx context.Context, db pebble.Reader, compacted int64, inIndex bool, visit func(key []byte)) error {
	lower, upper := VersionBounds()
	if inIndex {
		lower, upper = IndexBounds()
	}
	var seen, buf []byte // seen is the prefix of the last version at or before the compacted revision
	return VisitEntries(db, lower, upper, func(it *pebble.Iterator) (bool, error) {
		if key := it.Key(); IsBefore(key, compacted+1) {
			if IsBefore(key, compacted) && (isTombstone(it) || bytes.Equal(prefixOf(key), seen)) {
				buf = append(buf[:0], key...)
				visit(buf)
			}
			seen = append(seen[:0], prefixOf(key)...)
		}
		it.Next()
		return true, ctx.Err()
	})
}

// VisitPortable visits the records, other than versions and index entries, that a restored cluster takes over, in
// order. The event log begins at the revision compacted. Of the records about the store itself, it visits only the
// revisions and the alarms: the others belong to the old cluster, and may have its credentials.
func VisitPortable(db pebble.Reader, compacted int64, visit func(key, value []byte) error) error {
	for _, space := range []byte{attachSpace, eventSpace, leaseSpace, metaSpace, localSpace, quotaSpace, authSpace} {
		err := VisitEntries(db, []byte{space}, []byte{space + 1}, func(it *pebble.Iterator) (bool, error) {
			key := it.Key()
			value, err := it.ValueAndErr()
			switch first, isEvents := SplitEventKey(key); {
			case err != nil:
			case isEvents && first.Main < compacted:
				err = visitEventsFrom(compacted, key, value, visit)
			case space == metaSpace && bytes.Equal(key, AlarmsKey()):
				err = visitAlarms(value, visit)
			case space != metaSpace, bytes.Equal(key, MetaKey("state")):
				err = visit(key, value)
			}
			it.Next()
			return true, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// visitAlarms visits the record of the alarms without the alarm by which a migration has stopped the old cluster's writes.
func visitAlarms(record []byte, visit func(key, record []byte) error) error {
	var list pb.AlarmResponse
	decodeErr := proto.Unmarshal(record, &list)
	list.Alarms = slices.DeleteFunc(list.Alarms, func(a *pb.AlarmMember) bool { return a.MemberID == etcdsnap.MigrationAlarm })
	record, err := proto.Marshal(&list)
	return cmp.Or(decodeErr, err, visit(AlarmsKey(), record))
}

// visitEventsFrom visits a record of the event log without its events before the given revision.
func visitEventsFrom(revision int64, key, record []byte, visit func(key, record []byte) error) error {
	var w EventWriter
	events, err := AppendEvents(nil, key, record)
	for _, e := range events {
		kind := Updated
		if e.Deleted {
			kind = Deleted
		} else if e.Created {
			kind = Created
		}
		if err == nil && e.Main >= revision {
			err = w.Add(e.Revision, kind, e.Key, visit)
		}
	}
	return cmp.Or(err, w.Flush(visit))
}
