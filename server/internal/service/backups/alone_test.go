package backups_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// bucketRun is a cluster that backs up to a bucket, and ships its changes only twice a minute.
type bucketRun struct {
	*testing.T
	cluster  *servertest.Cluster
	hosts    []*servertest.Host // the uploader comes first
	bucket   *bucket
	settings backups.Settings
	series   string
	revision int64       // of the last write
	warned   atomic.Bool // a member has logged that it stops without having shipped its changes
}

func withBucket(t *testing.T, members int, test func(*bucketRun)) {
	dir := t.TempDir()
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := &bucketRun{T: t, cluster: c}
		c.Log = r
		r.hosts = c.Found(members, func(*servertest.Host) {})
		files, err := target.Open(t.Context(), target.Config{Location: dir}, target.Options{})
		r.check(files, err)
		r.bucket = &bucket{Target: files, counts: map[string]int{}, dir: dir}
		r.settings = backups.Settings{Config: target.Config{Location: "s3://bucket/" + archive.NewWriter()}, MaxLoss: "1m"}
		backups.Buckets.Store(r.settings.Location, r.bucket)
		r.set()
		st, err := r.client(0).Status(t.Context())
		r.check(st, err)
		r.series = st.Series
		for i, h := range r.hosts {
			if h.Name == st.Member {
				r.hosts[0], r.hosts[i] = h, r.hosts[0]
			}
		}
		test(r)
	})
}

// Write receives the members' logs.
func (r *bucketRun) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "the last changes were not shipped") {
		r.warned.Store(true)
	}
	return len(line), nil
}

func (r *bucketRun) check(_ any, err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *bucketRun) client(i int) backups.Client { return backups.Client{Admin: r.hosts[i].Admin()} }

func (r *bucketRun) set() {
	r.check(r.client(0).Set(r.Context(), r.settings))
	time.Sleep(8 * time.Second)
}

func (r *bucketRun) put(member, bytes int) {
	req := &pb.PutRequest{Key: []byte("a"), Value: make([]byte, bytes)}
	resp, err := pb.NewKVClient(r.hosts[member].Conn()).Put(r.Context(), req)
	r.check(resp, err)
	r.revision = resp.Header.Revision
}

func (r *bucketRun) delayRequests(d time.Duration) {
	r.bucket.setFault(func(ctx context.Context, _, _ string) error { return wait.Sleep(ctx, d) })
}

func (r *bucketRun) refuseUploads(suffix string) {
	r.bucket.setFault(func(_ context.Context, kind, name string) error {
		if kind == "put" && strings.HasSuffix(name, suffix) {
			return errors.New("refused")
		}
		return nil
	})
}

func (r *bucketRun) list() *archive.Series {
	s, err := archive.ReadSeries(r.Context(), r.bucket.Target, r.series)
	r.check(s, err)
	return s
}

// wantShipped checks whether the bucket has the last write. If it doesn't, a member must have warned.
func (r *bucketRun) wantShipped(want bool) {
	r.Helper()
	got, err := archive.Predict(r.Context(), r.bucket.Target, r.list(), archive.Moment{}, archive.ReadOptions{})
	if shipped := got.Revision == r.revision; shipped != want || r.warned.Load() == want {
		r.Errorf("the bucket has revision %d of %d (%v); warning: %t", got.Revision, r.revision, err, r.warned.Load())
	}
}

func TestCleanStopShipsToASlowBucket(t *testing.T) {
	depth.Slow(t)
	for _, order := range [][3]int{{0, 1, 2}, {1, 2, 0}, {2, 0, 1}} {
		withBucket(t, 3, func(r *bucketRun) {
			r.delayRequests(700 * time.Millisecond)
			for _, i := range order[:2] {
				r.put(order[2], 1)
				r.hosts[i].Stop()
			}
			r.hosts[order[2]].Stop()
			r.wantShipped(true)
		})
	}
}

func TestStopShipsABacklogOrWarns(t *testing.T) {
	for _, tt := range []struct {
		megabytes int
		upload    time.Duration
		shipped   bool
	}{
		{depth.Pick(2, 140), 500 * time.Millisecond, true}, // 140 MiB are three files
		{2, 3 * time.Second, true},
		{2, time.Minute, false},
	} {
		t.Run(fmt.Sprint(tt.upload), func(t *testing.T) {
			withBucket(t, 1, func(r *bucketRun) {
				r.refuseUploads("")
				for range tt.megabytes {
					r.put(0, 1<<20)
				}
				r.delayRequests(tt.upload)
				r.hosts[0].Stop()
				r.wantShipped(tt.shipped)
			})
		})
	}
}

// The replicated state lists at most 16 damaged files. A member must read the catalog on the target to find the rest.
func TestStopReplacesAFullBackupThatOnlyTheCatalogShowsAsDamaged(t *testing.T) {
	depth.Slow(t)
	withBucket(t, 1, func(r *bucketRun) {
		for range 17 {
			r.put(0, 1)
			r.check(r.client(0).Now(r.Context()))
			time.Sleep(time.Second)
		}
		r.refuseUploads(".full")
		for _, f := range r.list().Fulls {
			r.check(nil, os.Truncate(filepath.Join(r.bucket.dir, f.Name), 0))
		}
		time.Sleep(250 * time.Second) // ends between two of the uploader's own attempts
		r.bucket.setFault(nil)
		r.hosts[0].Stop()
		r.wantShipped(true)
	})
}

// The catalog shows that the member has missed a change of the settings, even if no encrypted file exists yet.
func TestMemberThatHasMissedTheKeysSavesNoPlainText(t *testing.T) {
	withBucket(t, 3, func(r *bucketRun) {
		for _, h := range r.hosts[:2] {
			r.cluster.Net.Block(h.Name, r.hosts[2].Name)
			r.cluster.Net.Block(r.hosts[2].Name, h.Name)
		}
		time.Sleep(5 * time.Second)
		_, recipient, err := archive.NewKey()
		r.check(nil, err)
		r.settings.Recipients, r.settings.MaxLoss = []string{recipient}, backups.MaxLossOff
		r.refuseUploads(".full")
		r.set()
		if _, err := r.client(2).Save(r.Context()); !strings.Contains(fmt.Sprint(err), "/catalog/") {
			r.Errorf("the error is %v", err)
		}
	})
}

// Users, roles and leases change without a new revision, so the same revision doesn't show that nothing is missing.
func TestSwitchingBackupsOffAlwaysLeavesAGap(t *testing.T) {
	withBucket(t, 1, func(r *bucketRun) {
		for writes := range 2 {
			r.put(0, 1)
			r.check(r.client(0).Off(r.Context()))
			for range writes {
				r.put(0, 1)
			}
			r.set()
			if gaps := archive.Gaps(r.list().Windows()); len(gaps) != writes+1 {
				r.Errorf("after %d writes, the gaps are %v", writes, gaps)
			}
		}
	})
}
