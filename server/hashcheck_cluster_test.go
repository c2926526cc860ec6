package server_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
	"github.com/musterhq/muster/statemachine"
)

// A scene has one character for each member: a letter for its data, or "-" if it is down. The leader comes first, and
// the learners last. If the scene is decided, the members with "b" are wrong.
type scene struct {
	members string
	voters  int
	decided bool
}

// forEachScene gives the library, the server and backups the same cases.
func forEachScene(t *testing.T, test func(*testing.T, scene)) {
	for name, s := range map[string]scene{
		"follower":            {"aab", 3, true},
		"leader":              {"baa", 3, true},
		"leader and follower": {"bbaaa", 5, true},
		"leader and learners": {"baabb", 3, true},
		"silent learner":      {"baa-", 3, true},
		"two silent voters":   {"baa--", 5, false},
		"all differ":          {"abc", 3, false},
		"two members":         {"ab", 1, false},
	} {
		t.Run(name, func(t *testing.T) { test(t, s) })
	}
}

// cast waits until the cluster has its voters, and returns the character of each member, by name.
func (s scene) cast(t *testing.T, status func() *cluster.Status) map[string]byte {
	t.Helper()
	time.Sleep(30 * time.Second)
	var voters, learners []string
	st := status()
	for _, m := range st.Members {
		switch {
		case m.ID == st.Leader:
			voters = slices.Insert(voters, 0, m.Name)
		case m.Role == cluster.Voter:
			voters = append(voters, m.Name)
		default:
			learners = append(learners, m.Name)
		}
	}
	if len(voters) != s.voters {
		t.Fatalf("the voters are %v, want %d", voters, s.voters)
	}
	data := map[string]byte{}
	for i, name := range append(voters, learners...) {
		data[name] = s.members[i]
	}
	return data
}

// check checks what a member with this data reports, and the error with which it has copied its data.
func (s scene) check(t *testing.T, data byte, st *cluster.Status, why []event.Reason, code string, copyErr error) {
	t.Helper()
	wrong := s.decided && data == 'b'
	if !slices.Contains(mustertest.Reasons(why), code) {
		t.Errorf("%s reports no difference: %v", st.Self.Name, why)
	}
	// The library also refuses a backup if nobody knows whose data is right. The call of etcd records that doubt instead.
	if refuses := wrong || !s.decided && code == reasoncode.StateDiffers; refuses != (copyErr != nil) {
		t.Errorf("%s has the data %c, and copies it with the error %v", st.Self.Name, data, copyErr)
	}
	if st.Leader == 0 || wrong && st.Leader == st.Self.ID {
		t.Errorf("%s has the data %c, and is a %s with the leader %v", st.Self.Name, data, st.State, st.Leader)
	}
}

// checkRead checks the error with which a member with this data has responded to a read.
func (s scene) checkRead(t *testing.T, name string, data byte, err error) {
	t.Helper()
	if wrong := s.decided && data == 'b'; wrong != (err != nil) {
		t.Errorf("%s has the data %c, and reads it with the error %v", name, data, err)
	}
}

// letter is a state machine whose state only the test changes.
type letter struct{ atomic.Uint64 }

func (*letter) Apply([]byte) statemachine.Result { return nil }
func (l *letter) Hash() (uint64, error)          { return l.Uint64.Load(), nil }

func (l *letter) Save(w io.Writer) error {
	_, err := w.Write([]byte{byte(l.Uint64.Load())})
	return err
}

func (l *letter) Load(r io.Reader) error {
	var b [1]byte
	_, err := io.ReadFull(r, b[:])
	l.Store(uint64(b[0]))
	return err
}

func (s scene) inLibrary(t *testing.T) (*mustertest.Cluster, map[string]byte) {
	states := map[string]*letter{}
	c := mustertest.New(t, mustertest.Options{
		Founders: s.voters,
		Config:   func(name string, cfg *muster.Config) { cfg.Zone, cfg.Policy.TargetVoters = name, s.voters },
		Machine: func(name string) statemachine.Machine {
			states[name] = &letter{}
			return statemachine.InMemory(states[name])
		},
	})
	c.Start()
	c.Ready(t.Context())
	for _, name := range strings.Fields("n1 n2 n3 n4 n5")[s.voters:len(s.members)] {
		c.Join(t.Context(), name)
	}
	data := s.cast(t, c.Member("n1").Status)
	for name, d := range data {
		if d == '-' {
			c.Crash(name)
		}
		states[name].Store(uint64(d))
	}
	if _, err := c.Leader(t.Context()).Propose(t.Context(), []byte("x")); err != nil {
		t.Fatal(err)
	}
	time.Sleep(20 * time.Second)
	return c, data
}

func TestLibraryComparesMembers(t *testing.T) {
	depth.Slow(t)
	forEachScene(t, func(t *testing.T, s scene) {
		synctest.Test(t, func(t *testing.T) {
			c, data := s.inLibrary(t)
			for _, name := range c.Running() {
				m := c.Member(name)
				_, err := m.Backup(t.Context(), io.Discard)
				s.check(t, data[name], m.Status(), m.Why(), reasoncode.StateDiffers, err)
				_, err = m.ReadIndex(t.Context())
				s.checkRead(t, name, data[name], err)
			}
		})
	})
}

func (s scene) inServer(t *testing.T, c *servertest.Cluster, monitor bool) map[string]byte {
	prepare := func(h *servertest.Host) {
		h.Config.Node.Policy.TargetVoters, h.Config.NoDataComparison = s.voters, !monitor
	}
	first := c.Found(s.voters, prepare)[0]
	for range len(s.members) - s.voters {
		h := c.Add()
		prepare(h)
		h.Launch()
		c.WaitReady(h)
	}
	data := s.cast(t, first.Server().Status)
	for _, h := range c.Hosts() {
		if data[h.Name] == '-' {
			h.Kill()
		}
		h.SetCommandHook(func(command []byte) []byte {
			return bytes.ReplaceAll(command, []byte("data ?"), append([]byte("data "), data[h.Name]))
		})
	}
	put := &pb.PutRequest{Key: []byte("k"), Value: []byte("data ?")}
	if _, err := pb.NewKVClient(c.Leader().Conn()).Put(t.Context(), put); err != nil {
		t.Fatal(err)
	}
	time.Sleep(40 * time.Second)
	return data
}

func saveSnapshot(ctx context.Context, h *servertest.Host) error {
	stream, err := pb.NewMaintenanceClient(h.Conn()).Snapshot(ctx, &pb.SnapshotRequest{})
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func TestServerComparesMembers(t *testing.T) {
	depth.Slow(t)
	forEachScene(t, func(t *testing.T, s scene) {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			data := s.inServer(t, c, true)
			for _, h := range c.Running() {
				err := saveSnapshot(t.Context(), h)
				s.check(t, data[h.Name], h.Server().Status(), h.Server().Why(), reasoncode.DataDiffers, err)
				_, err = pb.NewKVClient(h.Conn()).Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), Serializable: true})
				s.checkRead(t, h.Name, data[h.Name], err)
			}
		})
	})
}

// The background comparison is off here, so only the backup's own comparison can find the difference.
func TestBackupComparesMembers(t *testing.T) {
	depth.Slow(t)
	forEachScene(t, func(t *testing.T, s scene) {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			data := s.inServer(t, c, false)
			client := backups.Client{Admin: c.Leader().Admin()}
			settings := backups.Settings{Config: target.Config{Location: servertest.SharedDir + "/backups"}}
			if _, err := client.Change(t.Context(), backups.Change{Settings: settings}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(30 * time.Second)
			st, err := client.Status(t.Context())
			if err != nil || s.decided != (st.LastFull != nil) || s.decided && data[st.LastFull.Member] != 'a' {
				t.Fatalf("data %q: the backup is %+v, with the problems %v (%v)", data, st.LastFull, st.Problems, err)
			}
			if !s.decided && (len(st.Problems) == 0 || !strings.Contains(st.Problems[0].Text, "no majority")) {
				t.Errorf("the problems are %v", st.Problems)
			}
		})
	})
}

// An only voter can't give up leadership.
func TestWrongLeaderSendsNoSnapshot(t *testing.T) {
	depth.Slow(t)
	s := scene{"baa", 1, true}
	check := func(t *testing.T, leaderWhy func() []event.Reason, joiner func() *cluster.Status) {
		time.Sleep(20 * time.Second)
		if applied := joiner().Applied; applied > 0 {
			t.Errorf("the new member has the wrong leader's state at index %d", applied)
		}
		explains := func(r event.Reason) bool { return strings.Contains(r.Text, "differs from that of the majority") }
		if why := leaderWhy(); !slices.ContainsFunc(why, explains) {
			t.Errorf("the leader doesn't say why it sends no snapshot: %v", why)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		c, _ := s.inLibrary(t)
		c.Start("n4")
		check(t, c.Member("n1").Why, c.Member("n4").Status)
	})
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s.inServer(t, c, true)
		h := c.Add()
		if err := h.Start(); err != nil {
			t.Fatal(err)
		}
		check(t, c.Leader().Server().Why, h.Server().Status)
	})
}

// A wrong member gives leadership up at once, so each transfer to it costs two elections.
func TestLeadershipIsNotHandedToAWrongMember(t *testing.T) {
	depth.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c, data := scene{"baa", 3, true}.inLibrary(t)
		leader := c.Leader(t.Context())
		term := leader.Status().Term
		for name, d := range data {
			if d != 'b' {
				continue
			}
			if err := leader.SetPolicy(t.Context(), map[string]string{"leader-zones": name}, "test"); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		if n := leader.Status().Term - term; n > 0 {
			t.Errorf("the preferred zone has caused %d elections", n)
		}
		if why := leader.Why(); !slices.Contains(mustertest.Reasons(why), "leader_zone_waits") {
			t.Errorf("the leader doesn't say why it stays: %v", why)
		}
	})
}
