package compare

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
)

type ids = []cluster.NodeID

// parse reads a cluster with one character for each member: a letter for its hash, or a sign if it has none. The
// learners follow a "+". Member 1 is the local one, and member 2 leads.
func parse(text string) (*cluster.Status, map[cluster.NodeID]uint64) {
	st, hashes := &cluster.Status{Self: cluster.Member{ID: 1}, Leader: 2}, map[cluster.NodeID]uint64{}
	voters, learners, _ := strings.Cut(text, "+")
	for i, hash := range voters + learners {
		m := cluster.Member{ID: cluster.NodeID(i + 1), Role: cluster.Voter}
		if i >= len(voters) {
			m.Role = cluster.Learner
		}
		st.Members = append(st.Members, cluster.MemberStatus{Member: m, Active: hash >= 'a'})
		if hash >= 'a' {
			hashes[m.ID] = uint64(hash - 'a')
		}
	}
	return st, hashes
}

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		name, members string
		want          ids
	}{
		{"one member", "a", nil},
		{"all are equal", "aaa", nil},
		{"one differs", "aab", ids{3}},
		{"the first differs", "baa", ids{1}},
		{"two of five differ", "abaca", ids{2, 4}},
		{"all differ", "abc", ids{Unknown}},
		{"a tie", "aabb", ids{Unknown}},
		{"one is silent", "a-a", nil},
		{"all are silent", "---", nil},
		{"a silent voter could decide", "a-b", ids{Unknown}},
		{"most responses are no majority", "aab--", ids{Unknown}},
		{"a majority despite a silent voter", "aaab-", ids{4}},
		{"two voters", "ab", ids{Unknown}},
		{"a voter and a learner", "a+b", ids{Unknown}},
		{"a learner differs", "aaa+b", ids{4}},
		{"learners don't outvote voters", "baa+bb", ids{1, 4, 5}},
		{"silent learners don't matter", "baa+--", ids{1}},
		{"learners don't stand in for a voter", "ab-+aa", ids{Unknown}},
		{"a learner decides between two voters", "ab+a", ids{2}},
		{"two learners outvote an only voter", "b+aa", ids{1}},
	} {
		st, hashes := parse(c.members)
		hashes[99] = 1 // of a former member
		if v := Judge(st.Members, hashes); !slices.Equal(v.Wrong, c.want) || len(v.Compared) != len(hashes)-1 {
			t.Errorf("%s (%s): %+v, want %v to be wrong", c.name, c.members, v, c.want)
		}
	}
}

func TestMissedResponsesBlameNoOtherMember(t *testing.T) {
	for _, members := range []string{"aab", "aabb", "aaabb", "aabbc", "aab+bb", "ab+ab", "a+bb"} {
		st, all := parse(members)
		wrong := append(Judge(st.Members, all).Wrong, Unknown)
		for silent := range 1 << len(all) {
			some := map[cluster.NodeID]uint64{}
			for id, hash := range all {
				if silent>>(id-1)&1 == 0 {
					some[id] = hash
				}
			}
			if blamed := without(Judge(st.Members, some).Wrong, wrong); len(blamed) > 0 {
				t.Errorf("%s: the hashes %v blame %v", members, some, blamed)
			}
		}
	}
}

func TestFindings(t *testing.T) {
	for comparisons, want := range map[string]Findings{
		"aab aa-":     {Wrong: ids{3}},
		"aab --b":     {Wrong: ids{3}},
		"aab a-b":     {Wrong: ids{3}, Undecided: ids{1, 3}},
		"aab abc":     {Wrong: ids{3}, Undecided: ids{1, 2, 3}},
		"aaabb ---bb": {Wrong: ids{4, 5}},
		"aab a-a":     {},
		"aab aa":      {},
		"baa b":       {},
		"a-b aa-":     {Undecided: ids{1, 3}},
		"a-b aab":     {Wrong: ids{3}},
		"a-b -a":      {},
		"ab--- aa---": {},
	} {
		var f Findings
		for members := range strings.FieldsSeq(comparisons) {
			st, hashes := parse(members)
			f.Update(st.Members, Judge(st.Members, hashes))
		}
		if !slices.Equal(f.Wrong, want.Wrong) || !slices.Equal(f.Undecided, want.Undecided) {
			t.Errorf("%s: %+v, want %+v", comparisons, f, want)
		}
	}
}

// One voter and two learners must not outvote two voters, even if the sender of the verdict took them for voters.
func TestReceivedVerdictIsCountedAgain(t *testing.T) {
	st, _ := parse("baa+bb")
	sent, _ := json.Marshal(map[string]ids{"compared": {1, 2, 3, 4, 5}, "differ": {2, 3}})
	var v Verdict
	if err := json.Unmarshal(sent, &v); err != nil {
		t.Fatal(err)
	}
	var f Findings
	f.Update(st.Members, v)
	if len(f.Wrong) > 0 || len(f.Undecided) != 5 {
		t.Errorf("findings %+v, want an undecided difference", f)
	}
}

func TestSurveyAsksFewMembers(t *testing.T) {
	for members, want := range map[string]struct{ asked, wrong ids }{
		"a":     {},
		"aaa+a": {asked: ids{3}},
		"aaaaa": {asked: ids{3, 4}},
		"aa-":   {asked: ids{2, 3}},
		"a--":   {asked: ids{2, 3}},
		"aab":   {ids{2, 3}, ids{3}},
		"babaa": {ids{2, 3, 4, 5}, ids{1, 3}},
		"ab?":   {ids{2, 3}, ids{Unknown}}, // member 3 hangs
	} {
		synctest.Test(t, func(t *testing.T) {
			st, hashes := parse(members)
			var mu sync.Mutex
			var asked ids
			s := StartSurvey(t.Context(), st, func(ctx context.Context, id cluster.NodeID) (uint64, bool) {
				mu.Lock()
				asked = append(asked, id)
				mu.Unlock()
				if members[id-1] == '?' {
					<-ctx.Done()
				}
				hash, ok := hashes[id]
				return hash, ok
			})
			v := s.Finish(hashes[1], time.Second)
			s.Close()
			slices.Sort(asked)
			if !slices.Equal(asked, want.asked) || !slices.Equal(v.Wrong, want.wrong) {
				t.Errorf("%s: asked %v and found %v, want %+v", members, asked, v.Wrong, want)
			}
		})
	}
}

func TestOnlySoundVotersSucceedAWrongLeader(t *testing.T) {
	st, _ := parse("bb-aa+a")
	g := NewGuard()
	g.SetWrong(ids{1, 2}, Evidence{})
	if got := g.successors(st); !slices.Equal(got, ids{4, 5}) {
		t.Errorf("successors %v, want 4 and 5", got)
	}
}

// A backup keeps its view of the store open until the survey ends, and the timeout is as long as the upload.
func TestSurveyWaitsLittleForMembersThatHang(t *testing.T) {
	// "?" hangs. So does "!", and this member has already failed to connect to it.
	for members, want := range map[string]time.Duration{"aa?": time.Minute, "aab+?": 0, "a+!": 0, "aa+!!": 0} {
		synctest.Test(t, func(t *testing.T) {
			st, hashes := parse(members)
			for i, sign := range strings.ReplaceAll(members, "+", "") {
				if sign == '!' {
					st.Leader, st.Members[i].Err = 1, "i/o timeout"
				}
			}
			began := time.Now()
			s := StartSurvey(t.Context(), st, func(ctx context.Context, id cluster.NodeID) (uint64, bool) {
				hash, ok := hashes[id]
				if !ok {
					<-ctx.Done()
				}
				return hash, ok
			})
			defer s.Close()
			if v := s.Finish(hashes[1], time.Minute); time.Since(began) != want || len(v.Compared) != len(hashes) {
				t.Errorf("%s: %+v after %v, want %v", members, v, time.Since(began), want)
			}
		})
	}
}
