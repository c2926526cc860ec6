package statefulset

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
)

// connected is like status, with a connection to each member in upper case.
func connected(members string) *cluster.Status {
	st := status(members)
	for i := range st.Members {
		st.Members[i].Connected = st.Members[i].Active
	}
	return st
}

func TestNeededForQuorum(t *testing.T) {
	// L is the member that was told to stop. The pod of U is not ready, that of T is
	// terminating, and that of X is both.
	for _, c := range []struct {
		members  string
		replicas int
		want     bool
	}{
		{"VVL", 3, false}, {"vVL", 3, true}, {"UVL", 3, true}, {"XVL", 3, true}, {"vVLS", 4, true},
		{"vVVVL", 5, false}, {"vvVVL", 5, true},
		{"VTL", 3, false}, {"VLT", 3, true}, // one at a time
		{"LTT", 3, false}, {"LTv", 3, false}, {"vVL", 0, false}, {"vvL", 3, false}, // nothing to protect
		{"LTT", 1, true}, {"LT", 1, true}, {"vTL", 1, true}, {"VVLTT", 3, true}, // shrinking
		{"L", 1, false}, {"LSS", 3, false}, {"VL", 2, false}, {"SVL", 3, true},
	} {
		got, _ := neededForQuorum(connected(c.members), "db", ordinals{0, c.replicas}, func(name string) podState {
			letter := c.members[ordinal("db", name)]
			return podState{unready: letter == 'U' || letter == 'X', terminating: letter == 'T' || letter == 'X'}
		})
		if got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestHowLongAStopIsDelayed(t *testing.T) {
	const outage = 20 * time.Second
	for _, c := range []struct {
		api        fakeAPI
		members    string
		leaderless bool
		want       time.Duration
	}{
		{api: fakeAPI{replicas: 2, failure: 401}, members: "VVL", want: removalTime},
		{api: fakeAPI{replicas: 2, failure: 403}, members: "VVL", want: removalTime},
		{api: fakeAPI{replicas: 2, failure: 429}, members: "VVL", want: removalTime},
		{api: fakeAPI{replicas: 3, failure: 503}, members: "VVL", want: outage},
		{api: fakeAPI{failure: 404}, members: "vVL"},
		{api: fakeAPI{down: true}, members: "L"},
		{api: fakeAPI{replicas: 3}, members: "vVL", want: quorumTime},
		{api: fakeAPI{replicas: 3}, members: "vVL", leaderless: true, want: leaderlessTime},
		{api: fakeAPI{replicas: 3, oldRole: true}, members: "VVL"},
		{api: fakeAPI{replicas: 3, oldRole: true}, members: "vVL", want: quorumTime},
	} {
		synctest.Test(t, func(t *testing.T) {
			start, st := time.Now(), connected(c.members)
			if c.api.failure != 0 {
				c.api.recovery = start.Add(outage)
			}
			if c.leaderless {
				st.Leader = 0
			}
			c.api.pod().BeforeStop(t.Context(), reporting{status: *st}, Settings{})
			if got := time.Since(start); got < c.want || got >= c.want+pollInterval {
				t.Errorf("%+v: waited %v, want %v", c, got, c.want)
			}
		})
	}
}
