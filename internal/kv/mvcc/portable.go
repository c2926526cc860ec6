package mvcc

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// IsBefore reports whether a Pebble key belongs to a key version or index entry older than the given revision.
func IsBefore(key []byte, revision int64) bool {
	r, ok := revisionOf(key)
	return ok && r.Main < revision
}

// IsRetained reports whether the key version or index entry with the given Pebble key exists, and survives a compaction
// at the given revision. It overwrites key. The caller must check the iterator's error.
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

// VisitCompacted visits the Pebble keys of the key versions that a compaction has made unreadable. With inIndex, it
// scans the keys-only index instead of the versions. visit may change its argument, but must not keep it.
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

// VisitPortable visits, in key order, the records that a restored cluster needs in addition to key versions and index
// entries. It skips events before the given compaction revision. Of the metadata, it visits only the revisions and
// alarms; the rest belongs to the old cluster and may contain its credentials.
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

// visitAlarms passes the record of the alarms to visit. It first removes the alarm that a migration raises to stop
// writes.
func visitAlarms(record []byte, visit func(key, record []byte) error) error {
	var list pb.AlarmResponse
	decodeErr := proto.Unmarshal(record, &list)
	list.Alarms = slices.DeleteFunc(list.Alarms, func(a *pb.AlarmMember) bool { return a.MemberID == etcdsnap.MigrationAlarm })
	record, err := proto.Marshal(&list)
	return cmp.Or(decodeErr, err, visit(AlarmsKey(), record))
}

// visitEventsFrom removes the events older than revision from an event log record, and passes the rest to visit.
func visitEventsFrom(revision int64, key, record []byte, visit func(key, record []byte) error) error {
	var w EventWriter
	events, err := AppendEvents(nil, key, record)
	for _, e := range events {
		if err == nil && e.Main >= revision {
			err = w.Add(e.Revision, KindOf(e.Deleted, e.Created), e.Key, visit)
		}
	}
	return cmp.Or(err, w.Flush(visit))
}
