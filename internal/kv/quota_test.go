package kv

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

func (d *driver) setQuota(prefix string, maxKeys, maxBytes int64) {
	d.Helper()
	must(d, d.applyCommand(EncodeQuota(prefix, maxKeys, maxBytes)).Err)
	d.countQuotas()
}

func (d *driver) countQuotas() {
	d.Helper()
	for d.NeedsQuotaCount() {
		must(d, d.applyCommand(d.CountQuota(d.Context())).Err)
	}
}

func (d *driver) expectQuotas(want ...Quota) {
	d.Helper()
	d.countQuotas()
	if got := d.Quotas(); !slices.Equal(got, want) {
		d.Errorf("got the quotas %+v, want %+v", got, want)
	}
}

func TestQuotaJudgesATransactionByItsNetEffect(t *testing.T) {
	type ops = []*pb.RequestOp
	for name, c := range map[string]struct {
		ops     ops
		refused bool
	}{
		"a new key":              {ops{putOp("other", ""), putOp("q/c", "")}, true},
		"a longer value":         {ops{putOp("q/a", "123")}, true},
		"the same size":          {ops{putOp("q/a", "123"), putOp("q/b", "1")}, false},
		"a delete after the put": {ops{putOp("q/c", "12"), txnOp(&pb.TxnRequest{Success: ops{deleteOp("q/a", "")}})}, false},
		"a delete elsewhere":     {ops{deleteOp("q/d", "z"), putOp("q/c", "")}, true},
		"a key deleted twice":    {ops{deleteOp("q/a", ""), deleteOp("a", "q/b"), putOp("q/c", "123")}, true},
		"a key deleted and put":  {ops{deleteOp("q/b", "\x00"), putOp("q/b", "123")}, true},
		"a key put and deleted":  {ops{putOp("q/c", ""), deleteOp("q/c", "\x00")}, false},
	} {
		d := newDriver(t)
		d.do(&pb.TxnRequest{Success: ops{putOp("q/a", "12"), putOp("q/b", "12"), putOp("r", "1234")}})
		d.setQuota("q/", 1, 5) // below the usage
		err := d.do(&pb.TxnRequest{Success: c.ops}).Err
		if revision, _ := d.Revision(); IsQuotaExceeded(err) != c.refused || (revision == 2) != c.refused {
			t.Errorf("%s: got %v at revision %d, want refused = %t", name, err, revision, c.refused)
		}
	}
}

func TestNumberOfQuotasIsLimited(t *testing.T) {
	d := newDriver(t)
	for i := range MaxQuotas {
		d.setQuota(fmt.Sprint(i), 1, 0)
	}
	if err := d.applyCommand(EncodeQuota("more", 1, 0)).Err; !errors.Is(err, ErrTooManyQuotas) {
		t.Errorf("got %v, want %v", err, ErrTooManyQuotas)
	}
	d.setQuota("0", 2, 0)
}

func TestQuotasSurviveExportsAndBackups(t *testing.T) {
	d := newDriver(t)
	d.setJournal(journal.Command{On: true})
	d.put("a\x00", "1")
	d.setQuota("a\x00", 5, 0)
	d.setQuota("deleted", 5, 0)
	backup, seq := takeFullBackup(t, d.Store), d.Journal().State().End.Seq
	d.setQuota("deleted", 0, 0)
	d.setQuota("b", 0, 7)
	d.put("b", "22")
	backup.entries = readEntries(t, d.Store, seq)

	want := []Quota{{Prefix: "a\x00", MaxKeys: 5, Keys: 1, Bytes: 3}, {Prefix: "b", MaxBytes: 7, Keys: 1, Bytes: 3}}
	backup.restore(t, 1<<20).expectQuotas(want...)
	importFile(t, exportFile(t, d.Store), FoundingOptions{BumpRevision: 9, MarkCompacted: true}).expectQuotas(want...)
}

func TestQuotaCountsMigratedKeys(t *testing.T) {
	d := newDriver(t)
	d.setQuota("a", 1, 0)
	changes := append(created("a1", 2, 0), created("a2", 2, 1)...)
	d.step(migrationstate.Step{Control: &migrationstate.Control{Phase: migrationstate.Following}}, nil)
	d.step(migrationstate.Step{Seq: 1, Changes: changes, Revision: 2}, nil)
	d.expectQuotas(Quota{Prefix: "a", MaxKeys: 1, Counting: true})
	finished := &migrationstate.Control{Phase: migrationstate.Finished}
	d.step(migrationstate.Step{Seq: 1, Control: finished, After: etcdsnap.Position{Revision: 2, Sub: 1}, Revision: 2}, nil)
	d.expectQuotas(Quota{Prefix: "a", MaxKeys: 1, Keys: 2, Bytes: int64(4 + 2*len(changes[0].Value))})
}

// quotaModel adds quotas to the model. It executes a write on a copy, and counts all keys before and after.
type quotaModel struct {
	*model
	quotas    map[string]Quota // only the prefix and the limits
	uncounted map[string]int64 // the revision at which a quota was set, until its count is applied
}

func (m *model) usage(prefix string, rev int64) (keys, bytes int64) {
	for key, versions := range m.hist {
		newest := modelVersion{deleted: true}
		for _, v := range versions {
			if v.main <= rev {
				newest = v
			}
		}
		if !newest.deleted && strings.HasPrefix(key, prefix) {
			keys, bytes = keys+1, bytes+int64(len(key)+len(newest.kv.Value))
		}
	}
	return keys, bytes
}

// list returns what Store.Quotas must return for the given keys.
func (m *quotaModel) list(keys *model) (list []Quota) {
	for _, prefix := range slices.Sorted(maps.Keys(m.quotas)) {
		q := m.quotas[prefix]
		q.Keys, q.Bytes = keys.usage(prefix, keys.rev)
		if rev, ok := m.uncounted[prefix]; ok {
			oldKeys, oldBytes := keys.usage(prefix, rev)
			q.Keys, q.Bytes, q.Counting = max(q.Keys-oldKeys, 0), max(q.Bytes-oldBytes, 0), true
		}
		list = append(list, q)
	}
	return list
}

func (m *quotaModel) write(req proto.Message) (refused bool) {
	next := m.clone()
	next.apply(req)
	before := m.list(m.model)
	for i, q := range m.list(next) {
		if q.MaxKeys > 0 && q.Keys > max(q.MaxKeys, before[i].Keys) || q.MaxBytes > 0 && q.Bytes > max(q.MaxBytes, before[i].Bytes) {
			return true
		}
	}
	m.model = next
	return false
}

func (m *quotaModel) set(q Quota) {
	if _, exists := m.quotas[q.Prefix]; !exists {
		m.uncounted[q.Prefix] = m.rev
	}
	if m.quotas[q.Prefix] = q; q.MaxKeys == 0 && q.MaxBytes == 0 {
		delete(m.quotas, q.Prefix)
		delete(m.uncounted, q.Prefix)
	}
}

// quotaCount is a result of Store.CountQuota.
type quotaCount struct {
	command  []byte
	prefix   string
	revision int64
}

// randomCommand applies a random command to the model, and returns it. Counts arrive late, and more than once.
func (m *quotaModel) randomCommand(t *testing.T, r requests, counts []quotaCount) (command []byte, refused bool) {
	switch n := r.IntN(25); {
	case n == 0:
		q := Quota{Prefix: pick(r.Rand, "a", "ab", "b", "\x00", "\x01\x01", "\xff")}
		q.MaxKeys, q.MaxBytes = pick[int64](r.Rand, 0, 0, 1, 3), pick[int64](r.Rand, 0, 0, 8, 90)
		m.set(q)
		command, err := EncodeQuota(q.Prefix, q.MaxKeys, q.MaxBytes)
		must(t, err)
		return command, false
	case n < 3 && len(counts) > 0:
		c := pick(r.Rand, counts[max(len(counts)-5, 0):]...)
		if m.uncounted[c.prefix] == c.revision {
			delete(m.uncounted, c.prefix)
		}
		return c.command, false
	}
	r.rev = m.rev
	req := r.write()
	if _, isAlarm := req.(*pb.AlarmRequest); isAlarm { // an alarm would refuse most writes
		req = &pb.PutRequest{Key: r.key(), Value: make([]byte, 600)} // large enough for the store to build its index
	}
	return encode(t, req), m.write(req)
}

// The members differ in their Apply calls, partial batches, restarts and snapshots; see TestMembersAgree.
func TestQuotasFollowTheModel(t *testing.T) {
	depth.NoRace(t)
	for seed := range uint64(depth.Pick(2, 100)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { checkQuotaModel(t, seed) })
	}
}

func checkQuotaModel(t *testing.T, seed uint64) {
	r := requests{Rand: newRand(seed)}
	model := &quotaModel{model: newModel(), quotas: map[string]Quota{}, uncounted: map[string]int64{}}
	members := newMembers(t, seed, 2)
	var counts []quotaCount
	for index := uint64(0); index < 1000; {
		var entries []statemachine.Entry
		var refusals []bool
		for range 1 + r.IntN(20) {
			index++
			command, refused := model.randomCommand(t, r, counts)
			entries, refusals = append(entries, statemachine.Entry{Index: index, Command: command}), append(refusals, refused)
		}
		for _, m := range members {
			for i, result := range m.apply(entries) {
				if reply, ok := result.(Reply); ok && IsQuotaExceeded(reply.Err) != refusals[i] {
					t.Fatalf("entry %d: got %v, want refused = %t", entries[i].Index, reply.Err, refusals[i])
				}
			}
			m.change(members, index)
			if got, want := m.Quotas(), model.list(model.model); !slices.Equal(got, want) {
				t.Fatalf("after entry %d:\n got %#v\nwant %#v", index, got, want)
			}
		}
		sameHashes(t, members)
		if prefixes := slices.Sorted(maps.Keys(model.uncounted)); len(prefixes) > 0 {
			command, err := pick(r.Rand, members...).CountQuota(t.Context())
			must(t, err)
			counts = append(counts, quotaCount{command, prefixes[0], model.uncounted[prefixes[0]]})
		}
	}
}
