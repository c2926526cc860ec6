package backups

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

// otherMembers is the node of member 1. Members 2 and 3 give these responses, or none if theirs is nil.
type otherMembers struct {
	service.Node
	responses [2]any
	time      clock.ClusterTime
}

func (n otherMembers) ClusterTime(context.Context) clock.ClusterTime { return n.time }

func (otherMembers) Status() *cluster.Status {
	st := &cluster.Status{Self: cluster.Member{ID: 1}, Leader: 2}
	for i, name := range []string{"n1", "n2", "n3"} {
		st.Members = append(st.Members, cluster.MemberStatus{
			Member: cluster.Member{ID: cluster.NodeID(i + 1), Name: name, Role: cluster.Voter}, Active: true, Connected: true,
		})
	}
	return st
}

func (n otherMembers) Ask(_ context.Context, to cluster.NodeID, _ []byte) ([]byte, error) {
	if r := n.responses[to-2]; r != nil {
		return json.Marshal(r)
	}
	return nil, muster.ErrUnreachable
}

func TestNothingExpiresByAClockThatIsAhead(t *testing.T) {
	taken := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	earlier := taken.AddDate(-1, 0, 0)
	for now, want := range map[clock.ClusterTime]bool{
		{Now: taken, Confirmed: true}:      true,
		{Now: taken, Dissent: time.Minute}: true,
		{Now: taken}:                       false,
		{Now: taken, Dissent: -time.Hour}:  false,
		{Now: earlier, Confirmed: true}:    false,
	} {
		s := &backups{Member: &service.Member{Node: otherMembers{time: now}}}
		if got, err := s.hasPassed(t.Context(), taken); got != want {
			t.Errorf("at %+v: got %t, %v", now, got, err)
		}
	}
}

func TestBackupFailsIfAllOtherMembersContradictIt(t *testing.T) {
	type hash struct {
		Hash uint32 `json:"hash"`
	}
	same, other := hash{1}, hash{2}
	for responses, want := range map[[2]any]string{
		{same, same}: "n3", {same, other}: "n2", {nil, nil}: "", {other, other}: "error", {nil, other}: "error",
	} {
		node := otherMembers{responses: responses}
		survey := compare.StartSurvey(t.Context(), node.Status(), maintenance.KeysAt(node, kv.KeysHash{Revision: 5}))
		got, err := agreedBy(node.Status(), survey.Finish(uint64(same.Hash), time.Hour), 5)
		survey.Close()
		if err != nil {
			got = "error"
		}
		if got != want {
			t.Errorf("responses %v: confirmed by %q (%v), want %q", responses, got, err, want)
		}
	}
}

func TestCandidatesTakeTurnsAndTheLeaderComesLast(t *testing.T) {
	st := &cluster.Status{Self: cluster.Member{ID: 4}}
	for id := range cluster.NodeID(6) {
		st.Members = append(st.Members, cluster.MemberStatus{Member: cluster.Member{ID: id + 1}, Active: id+1 != 5, Connected: true})
	}
	var got []cluster.NodeID
	for _, m := range candidates(st, 2) {
		got = append(got, m.ID)
	}
	if want := []cluster.NodeID{3, 6, 1, 4}; !slices.Equal(got, want) {
		t.Errorf("candidates %v, want %v", got, want)
	}
}
