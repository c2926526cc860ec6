package statefulset

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wording"
)

// status returns a leader's status with one member for each letter: L is the leader, V a voter
// and S a standby. Members in lower case are silent. Pod n has the ID 100+n.
func status(members string) *cluster.Status {
	st := &cluster.Status{ClusterID: cluster.ClusterID{1}}
	for i, c := range members {
		m := cluster.Member{ID: cluster.NodeID(100 + i), Name: fmt.Sprint("db-", i), Role: cluster.Voter}
		switch c {
		case 'L':
			st.Self, st.Leader = m, m.ID
		case 'S', 's':
			m.Role = cluster.Learner
		}
		st.Members = append(st.Members, cluster.MemberStatus{Member: m, Active: c < 'a'})
	}
	return st
}

func TestNextStep(t *testing.T) {
	for _, c := range []struct {
		members  string
		replicas int
		want     step
		refused  bool
	}{
		{"LVv", 3, step{}, false},
		{"LVV", 0, step{}, false},
		{"LVVVv", 3, step{remove: 104, fewerVoters: true}, false},
		{"LVsV", 3, step{remove: 103}, false},
		{"LVVVVSS", 3, step{remove: 105}, false},
		{"VVvVL", 3, step{lead: 101}, false},
		{"SLVV", 1, step{remove: 102}, false},
		{"SL", 1, step{remove: 101}, false},
		{"vLV", 1, step{}, true},
		{"vvLVV", 3, step{}, true},
	} {
		if got, err := nextStep(status(c.members), "db", ordinals{0, c.replicas}); got != c.want || (err != nil) != c.refused {
			t.Errorf("%+v: got %+v, %v", c, got, err)
		}
	}
}

func TestMembersOutsideTheStatefulSetAreNotSurplus(t *testing.T) {
	for _, name := range []string{"7", "db", "db-07", "db-1-7", "other-7"} {
		if surplus("db", name, ordinals{1, 3}) {
			t.Errorf("%s is surplus", name)
		}
	}
}

func TestOrdinalsNeedNotStartAtZero(t *testing.T) {
	f := &fakeAPI{start: 1, replicas: 2}
	p := f.pod()
	s, _ := p.Prepare(t.Context())
	if got := fmt.Sprint(p.Config(s).Seeds); got != "[db-1 db-2]" {
		t.Errorf("the seeds are %s", got)
	}
	for members, want := range map[string]step{"VLV": {}, "VLVS": {remove: 100}} {
		if got, err := nextStep(status(members), "db", ordinals{1, 3}); got != want || err != nil {
			t.Errorf("%s: got %+v, %v; want %+v", members, got, err, want)
		}
	}
	f.oldRole = true
	if got, err := p.api.ordinals(t.Context(), "db"); err == nil {
		t.Errorf("got %+v from the scale, which would make db-2 surplus", got)
	}
}

func TestWrongEtcdFlagIsNamedAsInEtcd(t *testing.T) {
	wording.SetProgram(wording.EtcdFlags)
	defer wording.SetProgram(wording.Embedder)
	const want = "--initial-advertise-peer-urls"
	if _, err := New(muster.Config{Name: "db-1"}, "", nil, nil); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error about %s", err, want)
	}
}

func TestWrongFlagsAreRefused(t *testing.T) {
	wording.SetProgram(wording.Serve)
	defer wording.SetProgram(wording.Embedder)
	for want, cfg := range map[string]muster.Config{
		"--name":                  {Name: "db"},
		"--peer-advertise":        {Name: "db-1", PeerAdvertise: "db-10.db:2380"},
		"--single":                {Name: "db-1", PeerAdvertise: "db-1.db:2380", Single: true},
		"KUBERNETES_SERVICE_HOST": {Name: "db-1", PeerAdvertise: "db-1.db:2380"},
	} {
		if _, err := New(cfg, "", nil, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error about %s", err, want)
		}
	}
}

// fakeAPI serves a StatefulSet, ready pods and a Secret.
type fakeAPI struct {
	down     bool
	replicas int
	start    int
	oldRole  bool // allows only the scale and the Secret
	failure  int  // the status of all responses before recovery
	recovery time.Time
	secret   secret
	rival    string // a token that another pod stores just before the first patch arrives
}

func (f *fakeAPI) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	switch {
	case f.down:
		return nil, errors.New("down")
	case time.Now().Before(f.recovery):
		w.WriteHeader(f.failure)
	case strings.HasSuffix(r.URL.Path, "/scale"):
		fmt.Fprintf(w, `{"spec": {"replicas": %d}}`, f.replicas)
	case f.oldRole && !strings.Contains(r.URL.Path, "/secrets/"):
		w.WriteHeader(http.StatusForbidden)
	case strings.HasSuffix(r.URL.Path, "/statefulsets/db"):
		fmt.Fprintf(w, `{"spec": {"replicas": %d, "ordinals": {"start": %d}}}`, f.replicas, f.start)
	case strings.Contains(r.URL.Path, "/pods/"):
		fmt.Fprint(w, `{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}`)
	case r.Method == http.MethodPatch:
		if f.rival != "" {
			f.secret.Data[joinTokenKey], f.secret.Metadata.ResourceVersion = []byte(f.rival), "2"
		}
		var patch secret
		if err := json.NewDecoder(r.Body).Decode(&patch); err != nil {
			return nil, err
		}
		if patch.Metadata != f.secret.Metadata {
			w.WriteHeader(http.StatusConflict)
		} else {
			maps.Copy(f.secret.Data, patch.Data)
		}
		fallthrough
	default:
		_ = json.NewEncoder(w).Encode(f.secret)
	}
	return w.Result(), nil
}

// pod returns the pod db-2.
func (f *fakeAPI) pod() *Pod {
	f.secret.Data, f.secret.Metadata.ResourceVersion = map[string][]byte{}, "1"
	return &Pod{
		api: &api{client: &http.Client{Transport: f}, tokenFile: os.DevNull},
		log: slog.New(slog.DiscardHandler), set: "db", base: muster.Config{Name: "db-2"},
	}
}

// healthy is a member that reports its status and must not be changed.
type healthy struct{ Member }

func (healthy) Status() *cluster.Status { return status("VVL") }

func TestPodsThatStartTogetherAgreeOnTheToken(t *testing.T) {
	p := (&fakeAPI{replicas: 3, rival: "first"}).pod()
	if s, _ := p.Prepare(t.Context()); s.joinToken != "first" {
		t.Errorf("got token %q, want the one that was stored first", s.joinToken)
	}
}

func TestPodWithoutTheAPIFoundsNoCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := (&fakeAPI{down: true}).pod()
		p.base.JoinToken = "own"
		s, ok := p.Prepare(t.Context())
		if cfg := p.Config(s); !ok || !cfg.JoinOnly || cfg.Single || cfg.JoinToken != "own" {
			t.Errorf("got %+v, %v", cfg, ok)
		}
	})
}

func TestVolumeOfAnotherClusterIsRefused(t *testing.T) {
	if err := new(fakeAPI).pod().Run(t.Context(), healthy{}, Settings{clusterID: "other"}); !errors.Is(err, muster.ErrData) {
		t.Errorf("got %v, want ErrData", err)
	}
}

// reporting is a member that reports the given status.
type reporting struct {
	Member
	status cluster.Status
}

func (r reporting) Status() *cluster.Status { return &r.status }

// If the cluster was lost, replaced or re-formed, a removed member may have the newest data.
func TestRemovedDataIsKeptUntilThePodRejoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		id := cluster.ClusterID{1}
		for _, c := range []struct {
			name   string
			status cluster.Status
			kept   bool
		}{
			{"no cluster", cluster.Status{}, true},
			{"no leader", cluster.Status{ClusterID: id}, true},
			{"other cluster", cluster.Status{ClusterID: cluster.ClusterID{2}, Leader: 1}, true},
			{"other generation", cluster.Status{ClusterID: id, Generation: 1, Leader: 1}, true},
			{"rejoined", cluster.Status{ClusterID: id, Leader: 1}, false},
		} {
			p := (&fakeAPI{replicas: 3}).pod()
			p.base.DataDir = t.TempDir() + "/data"
			aside := p.asideDir(id, 0)
			s, _ := p.Prepare(t.Context())
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := errors.Join(os.Mkdir(aside, 0o700), p.Run(ctx, reporting{status: c.status}, s)); err != nil {
				t.Error(err)
			}
			cancel()
			if _, err := os.Stat(aside); (err == nil) != c.kept {
				t.Errorf("%s: data kept: %v, want %v", c.name, err == nil, c.kept)
			}
		}
	})
}

func TestStoppingMemberRefillsTheSecret(t *testing.T) {
	f := &fakeAPI{replicas: 3}
	f.pod().BeforeStop(t.Context(), healthy{}, Settings{joinToken: "old"})
	if string(f.secret.Data[joinTokenKey]) != "old" || len(f.secret.Data[clusterIDKey]) == 0 {
		t.Errorf("the Secret has %q", f.secret.Data)
	}
}

func TestWaitBeforeStopIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for f, want := range map[*fakeAPI]time.Duration{{replicas: 3}: 0, {replicas: 0}: 0,
			{replicas: 1}: removalTime, {down: true}: removalTime} {
			start := time.Now()
			f.pod().BeforeStop(t.Context(), healthy{}, Settings{})
			if got := time.Since(start); got < want || got >= want+pollInterval {
				t.Errorf("%+v: waited %v, want %v", f, got, want)
			}
		}
	})
}
