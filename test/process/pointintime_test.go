package process

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/s3test"
)

// TestBackupRestoresEveryMoment records the state after each write, while members are killed, history is
// compacted, and the S3 server is stopped. Random moments must restore to exactly the recorded state.
func TestBackupRestoresEveryMoment(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	s3, ms := s3test.Start(t), founders(t, 3)
	const to = "s3://" + s3test.Bucket + "/prod"
	for _, m := range ms {
		m.Env = s3.Env()
		m.start()
	}
	ready(t, ms...)
	voters(t, ms[0], 3)
	ms[0].prints("every", "backup", "set", "--to", to, "--every", depth.Pick("4s", "10s"), "--max-loss", "500ms")
	awaitBackups(t, ms[0], "a verified backup", func(st backupStatus) bool { return st.OK })

	w := &recordedWriter{t: t, members: ms, random: rand.New(rand.NewPCG(25, 0)), clients: map[*member]*clientv3.Client{}}
	for _, m := range ms {
		w.clients[m] = dial(t, m)
	}
	uploader := func() *member {
		st := awaitBackups(t, ms[0], "an uploading member", func(st backupStatus) bool { return st.Member != "" })
		return ms[slices.IndexFunc(ms, func(m *member) bool { return m.Name == st.Member })]
	}
	writeWithout := func(m *member) {
		m.Kill()
		w.write(40)
		m.start()
		ready(t, ms...)
	}
	for range depth.Pick(1, 5) {
		w.write(40)
		writeWithout(leader(t, ms))
		writeWithout(uploader())
		s3.Stop()
		w.write(40)
		writeWithout(uploader())
		for _, m := range ms {
			m.Kill()
		}
		for _, m := range ms {
			m.start()
		}
		ready(t, ms...)
		w.write(40)
		s3.Start()
		w.write(40)
		end := w.moments[len(w.moments)-1].time
		awaitBackups(t, ms[0], "all changes on the target", func(st backupStatus) bool { return st.OK && st.Shipped.Time.After(end) })
	}
	ms[0].prints("found the cluster's hash", "backup", "verify")

	// A file is damaged, and nobody asks for a check.
	keys := s3.Keys("prod/")
	damaged := keys[slices.IndexFunc(keys, func(key string) bool { return strings.Contains(key, "/full/") })]
	original := s3.Read(damaged)
	s3.Damage(damaged)
	eventually(t, "muster why names the damage", func() bool { return strings.Contains(ms[1].why(), "backup_damaged") })
	s3.Write(damaged, original)
	for _, m := range ms {
		m.Kill()
	}

	restores := depth.Pick(6, 50)
	for i := range restores {
		n := (i*len(w.moments) + w.random.IntN(len(w.moments))) / restores // one from each part of the history
		at := []string{"--at", w.moments[n].time.Format(time.RFC3339Nano)}
		if i%2 == 1 {
			for n+1 < len(w.moments) && w.moments[n+1].revision == w.moments[n].revision {
				n++ // a revision stands for its last state
			}
			at = []string{"--at-revision", fmt.Sprint(w.moments[n].revision)}
		}
		checkRestore(t, s3.Env(), append(at, "--from", to), w.moments[n])
	}
}

// checkRestore restores a cluster with the given flags, and compares it with a recorded moment.
func checkRestore(t *testing.T, env, flags []string, want moment) {
	t.Helper()
	m := newMember(t, "restored")
	m.Env = env
	m.run(slices.Concat([]string{"restore", "--name", m.Name, "--data-dir", m.Dir}, flags)...)
	if m.exit() != 0 || !strings.Contains(m.Output(), fmt.Sprintf(" %d, the state of", want.revision)) {
		t.Fatalf("restore %v, want revision %d:\n%s", flags, want.revision, m.Output())
	}
	m.start()
	defer m.Kill()
	ready(t, m)
	c := dial(t, m)
	defer c.Close()
	var got moment
	retryUnavailable(t, "read the restored cluster", func(ctx context.Context) (err error) {
		got, err = readMoment(ctx, c)
		return err
	})
	if got.state != want.state {
		t.Errorf("restore %v has\n%s\nwant\n%s", flags, got.state, want.state)
	}
	if r := <-c.Watch(t.Context(), "/", clientv3.WithPrefix(), clientv3.WithRev(want.revision+100)); r.CompactRevision == 0 {
		t.Errorf("restore %v: a client that has seen later revisions notices nothing: %+v", flags, r)
	}
}

// awaitBackups waits until the status of the backups fulfills a condition.
func awaitBackups(t *testing.T, m *member, what string, ok func(backupStatus) bool) (st backupStatus) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("%s: %+v", what, st)
		}
	}()
	eventually(t, what, func() bool {
		st = backupStatus{}
		return m.get("/v1/backup", &st) == nil && ok(st)
	})
	return st
}

// moment is the state of a cluster at a time.
type moment struct {
	time     time.Time
	revision int64
	state    string // keys, leases, users and roles
}

func readMoment(ctx context.Context, c *clientv3.Client) (moment, error) {
	keys, err := c.Get(ctx, "/", clientv3.WithPrefix())
	if err != nil {
		return moment{}, err
	}
	var lines []string
	for _, kv := range keys.Kvs {
		lines = append(lines, fmt.Sprintf("key %s=%s %d %d %d %d", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease))
	}
	leases, err := c.Leases(ctx)
	if err != nil {
		return moment{}, err
	}
	for _, l := range leases.Leases {
		lines = append(lines, fmt.Sprint("lease ", l.ID))
	}
	users, err := c.UserList(ctx)
	if err != nil {
		return moment{}, err
	}
	for _, name := range users.Users {
		u, err := c.UserGet(ctx, name)
		if err != nil {
			return moment{}, err
		}
		lines = append(lines, fmt.Sprint("user ", name, u.Roles))
	}
	roles, err := c.RoleList(ctx)
	if err != nil {
		return moment{}, err
	}
	for _, name := range roles.Roles {
		r, err := c.RoleGet(ctx, name)
		if err != nil {
			return moment{}, err
		}
		lines = append(lines, fmt.Sprint("role ", name, r.Perm))
	}
	slices.Sort(lines)
	return moment{time: time.Now(), revision: keys.Header.Revision, state: strings.Join(lines, "\n")}, nil
}

// recordedWriter makes random changes, and records the state after each.
type recordedWriter struct {
	t       *testing.T
	members []*member
	clients map[*member]*clientv3.Client
	random  *rand.Rand
	leases  []clientv3.LeaseID
	moments []moment
}

func (w *recordedWriter) write(changes int) {
	for range changes {
		running := slices.DeleteFunc(slices.Clone(w.members), func(m *member) bool { return !m.Running() })
		c := w.clients[running[w.random.IntN(len(running))]]
		record := func(ctx context.Context) error {
			m, err := readMoment(ctx, c)
			if err == nil {
				w.moments = append(w.moments, m)
			}
			return err
		}
		if len(w.moments) == 0 {
			retryUnavailable(w.t, "read the state", record)
		}
		ctx, cancel := context.WithTimeout(w.t.Context(), patience)
		_ = w.change(ctx, c) // some changes are refused; the state shows what has happened
		cancel()
		retryUnavailable(w.t, "read the state", record)
	}
}

func (w *recordedWriter) change(ctx context.Context, c *clientv3.Client) (err error) {
	key := func() string { return fmt.Sprintf("/%d/%d", w.random.IntN(5), w.random.IntN(10)) }
	name, value := fmt.Sprint("name", w.random.IntN(3)), fmt.Sprint(len(w.moments))
	lease := clientv3.NoLease
	if len(w.leases) > 0 {
		lease = w.leases[len(w.leases)-1-w.random.IntN(min(len(w.leases), 3))]
	}
	switch w.random.IntN(20) {
	case 0:
		_, err = c.Delete(ctx, key()[:3], clientv3.WithPrefix())
	case 1, 2:
		_, err = c.Txn(ctx).Then(clientv3.OpPut(key()+"/a", value), clientv3.OpDelete(key())).Commit()
	case 3:
		var granted *clientv3.LeaseGrantResponse
		if granted, err = c.Grant(ctx, 3600); err == nil {
			w.leases = append(w.leases, granted.ID)
		}
	case 4, 5:
		_, err = c.Put(ctx, key(), value, clientv3.WithLease(lease))
	case 6:
		_, err = c.Revoke(ctx, lease)
	case 7:
		_, err = c.UserAddWithOptions(ctx, name, "", &clientv3.UserAddOptions{NoPassword: true})
	case 8:
		_, err = c.RoleAdd(ctx, name)
	case 9:
		_, err = c.UserGrantRole(ctx, name, name)
	case 10:
		_, err = c.RoleGrantPermission(ctx, name, key(), "", clientv3.PermissionType(clientv3.PermRead))
	case 11:
		_, err = c.UserDelete(ctx, name)
	case 12:
		_, err = c.RoleDelete(ctx, name)
	case 13, 14:
		_, err = c.Compact(ctx, w.moments[len(w.moments)-1].revision, clientv3.WithCompactPhysical())
	default:
		_, err = c.Put(ctx, key(), value)
	}
	return err
}

// backupStatus is a part of the output of `muster backup status --output json`.
type backupStatus struct {
	OK       bool
	Problems []struct{ Text string }
	Member   string
	Shipped  struct{ Time time.Time }
}
