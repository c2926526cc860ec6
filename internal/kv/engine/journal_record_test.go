package engine

import (
	"fmt"
	"math"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
)

// goldenRecord is a record of format 1 with the entries of TestRecordFormat.
const goldenRecord = "0101d6a77c9856f91342ac02000000020000000000000001c8010103000000000000000000a2020200000000000000000000" +
	"01ffffffffffffffffff01050401070400000000000000000000010901016101016201030a017501030a0172"

func sampleRecord(t testing.TB) []byte {
	w := JournalWriter{}
	w.Restart(1, 300)
	for _, e := range []journal.Entry{
		{Stamp: 2, Revision: 301, Bytes: 200},
		{Stamp: 3, Revision: 301, Compacted: 290},
		{Revision: 301, Leases: []etcdsnap.Lease{{ID: -1, TTL: 5, Remaining: 4}}, Revoked: []int64{7}},
		{Revision: 301, Auth: &journal.AuthChange{
			Auth:         etcdsnap.Auth{Enabled: true, Revision: 9, Users: []*authpb.User{{Name: []byte("u")}}, Roles: []*authpb.Role{{Name: []byte("r")}}},
			DeletedUsers: []string{"a"},
			DeletedRoles: []string{"b"},
		}},
	} {
		if err := w.Add(&e); err != nil {
			t.Fatal(err)
		}
	}
	return w.record
}

// TestRecordFormat guards the encoding. The sizes of entries are replicated state, so members of
// different releases must encode them alike.
func TestRecordFormat(t *testing.T) {
	if got := fmt.Sprintf("%x", sampleRecord(t)); got != goldenRecord {
		t.Errorf("record %s, want %s", got, goldenRecord)
	}
}

// FuzzRecord checks that the entries that can be decoded are the same after they are encoded again.
func FuzzRecord(f *testing.F) {
	f.Add(sampleRecord(f))
	f.Fuzz(func(t *testing.T, record []byte) {
		d := newDecoder(record)
		start := d.mark()
		again := JournalWriter{StoredJournalState: StoredJournalState{End: start}}
		decode := func(record []byte, add func(*journal.Entry) error) (entries string, err error) {
			w := walker{after: start.Seq, through: math.MaxUint64, visit: func(e *journal.Entry, _ int64) error {
				plain := *e
				plain.Auth = nil
				entries += fmt.Sprintln(plain, e.Auth)
				return add(e)
			}}
			return entries, w.read(record)
		}
		want, _ := decode(record, again.Add)
		if want == "" {
			return
		}
		if got, err := decode(again.record, func(*journal.Entry) error { return nil }); got != want || err != nil {
			t.Errorf("decoded %s (%v), want %s", got, err, want)
		}
	})
}
