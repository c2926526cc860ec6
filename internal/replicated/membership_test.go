package replicated

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
)

func sample() Membership {
	m := Membership{Cluster: "c", ID: cluster.ClusterID{1, 2}}
	for _, id := range []cluster.NodeID{5, 1, 3, 2, 4} {
		m.Put(cluster.Member{ID: id, Incarnation: cluster.Incarnation{byte(id)}, Name: fmt.Sprint("n", uint64(id)), PeerAddr: "a:1", Role: cluster.Voter})
	}
	return m
}

func TestMembershipOps(t *testing.T) {
	m := sample()
	if v := m.Voters(); !slices.Equal(v, []cluster.NodeID{1, 2, 3, 4, 5}) {
		t.Fatalf("voters %v", v)
	}
	m.Put(cluster.Member{ID: 3, Name: "three", Role: cluster.Learner})
	if mem, ok := m.Member(3); !ok || mem.Name != "three" || len(m.Members) != 5 {
		t.Fatalf("replaced: %+v of %d", mem, len(m.Members))
	}
	if mem, ok := m.ByName("three"); !ok || mem.ID != 3 {
		t.Fatalf("by name: %+v", mem)
	}
	if v := m.Voters(); !slices.Equal(v, []cluster.NodeID{1, 2, 4, 5}) {
		t.Fatalf("voters %v", v)
	}
	m.Remove(4, 9)
	m.Remove(2, 10)
	m.Remove(2, 11) // removed already
	m.Remove(7, 12) // never existed
	if _, ok := m.Member(2); ok || len(m.Members) != 3 || len(m.Leaving) != 2 {
		t.Fatalf("members %v, leaving %v", m.Members, m.Leaving)
	}
	want := []cluster.Tombstone{{ID: 2, Name: "n2", Index: 10}, {ID: 4, Name: "n4", Index: 9}}
	if !slices.Equal(m.Removed, want) {
		t.Fatalf("tombstones %v", m.Removed)
	}
	if tomb, ok := m.Tombstone(4); !ok || tomb != want[1] {
		t.Fatalf("tombstone %v", tomb)
	}
	if _, ok := m.Tombstone(1); ok {
		t.Fatal("a tombstone of a living member")
	}
	if _, ok := m.ByName("n2"); ok {
		t.Fatal("a removed member keeps its name")
	}
}

func TestCloneSharesNothing(t *testing.T) {
	m := sample()
	m.Remove(1, 2)
	m.Record(Outcome{Request: "r", Index: 3})
	before, _ := json.Marshal(m)
	c := m.Clone()
	c.Members[0].Name, c.Removed[0].Name, c.Leaving[0].Name, c.Outcomes[0].Request = "x", "x", "x", "x"
	if after, _ := json.Marshal(m); string(after) != string(before) {
		t.Fatalf("changed through its clone:\n%s", after)
	}
}

func TestOutcomes(t *testing.T) {
	var m Membership
	for i := range MaxOutcomes + 10 {
		m.Record(Outcome{Request: fmt.Sprint(i), Index: uint64(i)})
	}
	if len(m.Outcomes) != MaxOutcomes || m.Outcomes[0].Index != 10 {
		t.Fatalf("%d outcomes from %d on", len(m.Outcomes), m.Outcomes[0].Index)
	}
	if o, ok := m.Outcome(fmt.Sprint(MaxOutcomes + 9)); !ok || o.Index != MaxOutcomes+9 {
		t.Fatalf("the newest: %v", o)
	}
	if _, ok := m.Outcome("9"); ok {
		t.Fatal("one that was dropped is still there")
	}
}

func TestMembershipJSON(t *testing.T) {
	m := sample()
	m.Put(cluster.Member{ID: math.MaxUint64, Name: "big", Role: cluster.Learner, Zone: "z", ClientAddr: "c:1"})
	m.Remove(1, 7)
	m.Record(Outcome{Request: "r", Index: 8, Refused: "no"})
	b, err := json.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	var got Membership
	if err := json.Unmarshal(b, &got); err != nil || !reflect.DeepEqual(got, m) {
		t.Fatalf("%v: got %+v, want %+v", err, got, m)
	}
	if again, _ := json.Marshal(got); string(again) != string(b) {
		t.Fatalf("encoded again:\n%s\nbefore:\n%s", again, b)
	}
	for _, bad := range []string{
		`{"members":[{"id":"xyz"}]}`, `{"members":[{"id":"0"}]}`, `{"members":[{"role":"king"}]}`,
		`{"members":[{"incarnation":"00"}]}`, `{"id":"zz000000000000000000000000000000"}`,
	} {
		if err := json.Unmarshal([]byte(bad), &got); err == nil {
			t.Errorf("%s was accepted", bad)
		}
	}
}

// FuzzMembership checks that a decoded membership stays the same when it is
// encoded and decoded again. Snapshots and responses to join requests contain
// memberships.
func FuzzMembership(f *testing.F) {
	m := Membership{Cluster: "c", ID: cluster.ClusterID{1}}
	m.Put(cluster.Member{ID: 1, Incarnation: cluster.Incarnation{2}, Name: "a", PeerAddr: "a:1", Role: cluster.Voter})
	m.Put(cluster.Member{ID: 2, Name: "b", Role: cluster.Learner})
	m.Remove(2, 7)
	m.Announce(cluster.Announced{ID: 3, PeerURLs: []string{"http://c:1"}, Learner: true, Index: 6, At: 1})
	m.Admit(cluster.Member{ID: 4, Name: "d", PeerAddr: "C:1"})
	m.Announce(cluster.Announced{ID: 5, PeerURLs: []string{"http://e:1", "https://e:2"}})
	m.Record(Outcome{Request: "r", Index: 7})
	b, err := json.Marshal(m)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add([]byte(`{"members":[{"id":"0","role":"king"}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		var first, second Membership
		if json.Unmarshal(b, &first) != nil {
			return
		}
		said, err := json.Marshal(first)
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(said, &second); err != nil {
			t.Fatalf("%s can't be read again: %v", said, err)
		}
		if again, err := json.Marshal(second); err != nil || !bytes.Equal(said, again) {
			t.Fatalf("%s, and then %s, %v", said, again, err)
		}
	})
}
