package backups_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const oneYear = 365 * 24 * time.Hour

// clockRun is a cluster with backups, whose clocks a test sets.
type clockRun struct {
	*testing.T
	hosts []*servertest.Host
}

var clockTarget = target.Config{Location: servertest.SharedDir + "/backups"}

func (r clockRun) check(_ any, err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r clockRun) set() {
	settings := backups.Settings{Config: clockTarget, Every: "7s", MaxLoss: "4s"}
	r.check(backups.Client{Admin: r.hosts[0].Admin()}.Set(r.Context(), settings))
	time.Sleep(3 * time.Second)
}

func (r clockRun) status(h *servertest.Host) backups.Status {
	st, err := backups.Client{Admin: h.Admin()}.Status(r.Context())
	r.check(st, err)
	return st
}

func (r clockRun) restart(h *servertest.Host, offset time.Duration) {
	h.Stop()
	h.SetClockOffset(offset)
	r.check(nil, h.Start())
	time.Sleep(4 * time.Second)
}

// write writes through each member in turn, and returns the true revisions of times just before and after each write.
func (r clockRun) write() (points []archive.Point) {
	const margin = 200 * time.Millisecond
	for i := range 6 {
		time.Sleep(time.Second)
		before := time.Now().Add(-margin)
		resp, err := pb.NewKVClient(r.hosts[i%len(r.hosts)].Conn()).Put(r.Context(), &pb.PutRequest{Key: []byte("a")})
		r.check(resp, err)
		points = append(points, archive.Point{Time: before, Revision: resp.Header.Revision - 1},
			archive.Point{Time: time.Now().Add(margin), Revision: resp.Header.Revision})
	}
	time.Sleep(3 * time.Second)
	return points
}

// restore checks that each time gives its revision. If mayRefuse is set, it may fail because of the clocks instead.
func (r clockRun) restore(points []archive.Point, mayRefuse bool) {
	r.Helper()
	ctx := r.hosts[0].Context()
	dir, err := target.Open(ctx, clockTarget, target.Options{FS: fsys.FromContext(ctx)})
	r.check(dir, err)
	defer dir.Close()
	series, err := archive.ReadSeries(ctx, dir, r.status(r.hosts[0]).Series)
	r.check(series, err)
	for _, want := range points {
		got, err := archive.Predict(ctx, dir, series, archive.Moment{Time: want.Time}, archive.ReadOptions{})
		refused := errors.Is(err, archive.ErrClocks) || errors.Is(err, archive.ErrNoRestorePoint)
		if !(refused && mayRefuse) && got.Revision != want.Revision {
			r.Errorf("%v gives revision %d (%v), want %d", want.Time, got.Revision, err, want.Revision)
		}
	}
}

// clockCase is a wrong clock on one member. The test makes the first member the leader.
type clockCase struct {
	members, wrong int
	offset         time.Duration
	how            string // "start", "jump" or "restart"
}

func clockCases() (cases []clockCase) {
	if depth.Pick(0, 1) == 0 {
		return []clockCase{
			{3, 1, -time.Hour, "start"}, {3, 0, 5 * time.Second, "jump"}, {2, 1, -5 * time.Second, "start"},
			{1, 0, -time.Hour, "jump"}, {1, 0, oneYear, "restart"}, {1, 0, 5 * time.Second, "restart"},
		}
	}
	for members := 1; members <= 3; members++ {
		for wrong := range members {
			for _, offset := range []time.Duration{-oneYear, -time.Hour, -5 * time.Second, 5 * time.Second, time.Hour, oneYear} {
				for _, how := range []string{"start", "jump", "restart"} {
					cases = append(cases, clockCase{members, wrong, offset, how})
				}
			}
		}
	}
	return cases
}

func TestOneWrongClockDoesNotMoveRestorePoints(t *testing.T) {
	depth.Slow(t)
	for _, tt := range clockCases() {
		t.Run(fmt.Sprintf("%d of %d %v %s", tt.wrong, tt.members, tt.offset, tt.how), func(t *testing.T) {
			t.Parallel()
			servertest.Run(t, tt.run)
		})
	}
}

func (tt clockCase) run(t *testing.T, c *servertest.Cluster) {
	c.Found(tt.members, nil)
	r := clockRun{t, append([]*servertest.Host{c.Leader()}, c.Followers()...)}
	h := r.hosts[tt.wrong]
	setClock := h.SetClockOffset
	if tt.how == "restart" {
		setClock = func(offset time.Duration) { r.restart(h, offset) }
	}
	var points []archive.Point
	if tt.how == "start" {
		r.restart(h, tt.offset)
		r.set()
	} else {
		r.set()
		points = r.write()
		setClock(tt.offset)
	}
	points = append(points, r.write()...)
	noticed := tt.members > 1 || tt.how == "jump"
	for _, h := range r.hosts {
		st := r.status(h)
		expiryWaits := tt.members == 2 && strings.Contains(fmt.Sprint(st.Problems), "a clock is wrong")
		if !st.OK && !expiryWaits || (noticed && tt.members < 3) != strings.Contains(fmt.Sprint(st.Notes), "the clock of") {
			t.Errorf("the status on %s is %+v", h.Name, st)
		}
	}
	if noticed {
		r.restore(points, tt.members < 3)
	}
	setClock(0)
	later := r.write()
	r.restore(points, tt.members < 3)
	r.restore(later, tt.members < 3)
	if tt.members > 1 || tt.how != "start" && tt.offset.Abs() > time.Minute || tt.offset == oneYear {
		r.restore(later[len(later)-2:], false)
	}
}

func TestBackupsBecomeOverdueAfterAClockWasAhead(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := clockRun{t, c.Found(1, func(h *servertest.Host) { h.SetClockOffset(oneYear) })}
		h := r.hosts[0]
		r.set()
		r.write()
		r.restart(h, 0)
		if r.restore(r.write()[6:], false); !r.status(h).OK {
			t.Errorf("the status is %+v", r.status(h))
		}
		h.Config.Backup.Allow = []string{"none"}
		r.restart(h, 0)
		time.Sleep(10 * time.Second)
		overdue := slices.DeleteFunc(r.status(h).Problems, func(p backups.Problem) bool { return p.Code != reasoncode.BackupOverdue })
		if len(overdue) != 2 {
			t.Errorf("want overdue changes and an overdue full backup, got %+v", overdue)
		}
	})
}

// The names of the files stay in order if the clock is corrected while nobody writes.
func TestACorrectionOfAnIdleMembersClockIsRemembered(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	for _, offset := range []time.Duration{15 * time.Second, -15 * time.Second} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			r := clockRun{t, c.Found(1, func(h *servertest.Host) { h.SetClockOffset(offset) })}
			r.set()
			var points []archive.Point
			for range 6 {
				points = append(points, r.write()...)
			}
			if offset < 0 { // only a running member notices a jump forward
				r.hosts[0].SetClockOffset(0)
				time.Sleep(5 * time.Second)
			}
			r.restart(r.hosts[0], 0)
			time.Sleep(30 * time.Second)
			r.write()
			r.restore(r.write(), false)
			r.restore(points, true)
		})
	}
}

// Members that share a host or a time server confirm each other's wrong clocks.
func TestACorrectionOfAllClocksPutsEarlierTimesInDoubt(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := clockRun{t, c.Found(3, func(h *servertest.Host) { h.SetClockOffset(-5 * time.Second) })}
		r.set()
		points := append(r.write(), r.write()...)
		for _, h := range r.hosts {
			h.SetClockOffset(0)
		}
		r.write()
		r.write()
		r.restore(r.write(), false)
		r.restore(points, true)
	})
}
