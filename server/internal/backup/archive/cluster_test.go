package archive

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/statemachine"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	os.Exit(m.Run())
}

// epoch is when the clusters of the tests start.
var epoch = time.Date(2026, 12, 1, 10, 0, 0, 0, time.UTC)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// wantError fails the test unless err has all the parts.
func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("no error; want one with %q", parts)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("the error lacks %q: %v", part, err)
		}
	}
}

// folder is a target in a temporary directory.
type folder struct {
	target.Target
	dir string
}

func newFolder(t testing.TB) folder { return openFolder(t, t.TempDir()) }

func openFolder(t testing.TB, dir string) folder {
	f := folder{must(target.Open(t.Context(), target.Config{Location: must(filepath.Abs(dir))}, target.Options{})), dir}
	t.Cleanup(f.Close)
	return f
}

func (d folder) path(name string) string { return filepath.Join(d.dir, filepath.FromSlash(name)) }

func (d folder) read(f File) []byte { return must(os.ReadFile(d.path(f.Name))) }

func (d folder) write(name string, content []byte) {
	must(0, os.MkdirAll(filepath.Dir(d.path(name)), 0o700))
	must(0, os.WriteFile(d.path(name), content, 0o600))
}

func (d folder) remove(f File) { must(0, os.Remove(d.path(f.Name))) }

// damage changes the last byte of the body of f, so that all of f is read before the damage is found.
func (d folder) damage(f File) {
	b := d.read(f)
	b[len(b)-trailerLen-1] ^= 1
	d.write(f.Name, b)
}

// state is a state that a cluster has had.
type state struct {
	Point
	digest string
}

// digest describes all keys, versions, leases, users and roles of a store.
func digest(s *kv.Store) string {
	keys := must(s.HashKV(context.Background(), 0))
	rest, _, err := s.HashState(context.Background())
	return fmt.Sprintf("%+v %08x %v", keys, rest, err)
}

func digestOfImage(dir string) (out string) {
	must(0, kv.EditSnapshot(vfs.Default, dir, func(s *kv.Store, _ uint64) error {
		out = digest(s)
		return nil
	}))
	return out
}

// cluster is a store with a clock. It writes backups as the service does, and records its states.
type cluster struct {
	folder
	t       testing.TB
	store   *kv.Store
	index   uint64
	rand    *rand.Rand
	opt     WriteOptions
	keys    *Keys
	now     time.Time
	since   time.Time
	clocks  Clocks
	history []state
}

func newCluster(t testing.TB, to folder, seed uint64) *cluster {
	c := &cluster{folder: to, t: t, index: 1, rand: rand.New(rand.NewPCG(seed, 0)), now: epoch}
	c.store, c.opt.Series = kv.New(kv.Options{CacheBytes: 1 << 20}), "series"
	must(c.store.Open(t.TempDir()))
	t.Cleanup(func() { c.store.Close() })
	c.command(journal.Command{Seed: int64(seed)})
	return c
}

func (c *cluster) encrypt() {
	file, recipient, err := NewKey()
	must(0, err)
	c.keys, c.opt.Recipients = new(Keys), []string{recipient}
	must(0, c.keys.add("key", string(file)))
}

// tick advances the clock, and returns the new time.
func (c *cluster) tick() time.Time {
	c.now = c.now.Add(1100 * time.Millisecond)
	return c.now
}

// apply applies a command, which the store may refuse.
func (c *cluster) apply(command []byte, err error) {
	c.index++
	j := c.store.Journal()
	command = j.Stamp(must(command, err), c.tick().UnixNano())
	must(c.store.Apply(c.index, []statemachine.Entry{{Index: c.index, Command: command, Wanted: true}}))
	if end := j.State().End; len(c.history) == 0 || end != c.last().Position {
		revision, _ := c.store.Revision()
		c.history = append(c.history, state{Point{end, revision, c.now}, digest(c.store)})
	}
}

func (c *cluster) last() state { return c.history[len(c.history)-1] }

func (c *cluster) command(command journal.Command) {
	command.On, command.Version = true, c.store.Journal().State().Version
	c.apply(c.store.Journal().Encode(command))
}

func (c *cluster) put(key, value string) state {
	c.apply(kv.Encode(&pb.PutRequest{Key: []byte(key), Value: []byte(value)}))
	return c.last()
}

// work applies n random commands of all kinds.
func (c *cluster) work(n int) {
	for range n {
		key, lease, name := fmt.Appendf(nil, "/%d/%d", c.rand.IntN(3), c.rand.IntN(4)), c.rand.Int64N(3), fmt.Sprint("n", c.rand.IntN(2))
		put := &pb.PutRequest{Key: key, Value: fmt.Append(nil, c.rand.Int()), Lease: lease}
		switch revision, _ := c.store.Revision(); c.rand.IntN(16) {
		case 0:
			c.apply(kv.Encode(&pb.DeleteRangeRequest{Key: key[:3], RangeEnd: key}))
		case 1:
			c.apply(kv.Encode(&pb.CompactionRequest{Revision: revision - c.rand.Int64N(2)}))
		case 2, 3:
			c.apply(kv.Encode(&pb.LeaseGrantRequest{ID: 1 + lease%2, TTL: 60 + lease}))
		case 4:
			c.apply(kv.Encode(&pb.LeaseRevokeRequest{ID: lease}))
		case 5:
			c.apply(kv.Encode(&pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: true}}))
			c.apply(kv.Encode(&pb.AuthUserGrantRoleRequest{User: name, Role: name}))
		case 6:
			c.apply(kv.Encode(&pb.AuthRoleAddRequest{Name: name}))
			c.apply(kv.Encode(&pb.AuthRoleGrantPermissionRequest{Name: name, Perm: &authpb.Permission{Key: key}}))
		case 7:
			c.apply(kv.Encode(&pb.AuthUserDeleteRequest{Name: name}))
			c.apply(kv.Encode(&pb.AuthRoleDeleteRequest{Role: name}))
		case 8:
			c.apply(kv.Encode(&pb.TxnRequest{Success: []*pb.RequestOp{
				{Request: &pb.RequestOp_RequestPut{RequestPut: put}},
				{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte{0, 0xff}}}},
			}}))
		default:
			c.apply(kv.Encode(put))
		}
	}
}

func (c *cluster) view(read func(journal.View)) {
	must(0, c.store.Journal().View(c.t.Context(), func(_ context.Context, v journal.View) error {
		read(v)
		return nil
	}))
}

func (c *cluster) full() (f File) {
	c.view(func(v journal.View) {
		var err error
		f, _, err = WriteFull(c.t.Context(), c, v, FullOptions{WriteOptions: c.opt, Time: c.tick()})
		must(0, err)
	})
	return f
}

// upload writes a file of changes without trimming the journal, like a member that is killed after it.
func (c *cluster) upload(maxBytes int64) (f File) {
	opt := ChangesOptions{WriteOptions: c.opt, Since: c.since, Until: c.tick(), Now: c.tick(), MaxBytes: maxBytes}
	opt.Clocks = c.clocks
	c.view(func(v journal.View) { f = must(WriteChanges(c.t.Context(), c, v, opt)) })
	return f
}

func (c *cluster) trim(f File) File {
	c.since = f.Time
	c.command(journal.Command{Trim: f.To.Seq})
	return f
}

func (c *cluster) ship() File { return c.trim(c.upload(0)) }

func (c *cluster) series() *Series { return must(ReadSeries(c.t.Context(), c, c.opt.Series)) }

// extract restores a moment, and returns the digest of the result.
func (c *cluster) extract(s *Series, at Moment) (Extracted, string, error) {
	dir := c.t.TempDir()
	defer os.RemoveAll(dir)
	got, err := Extract(c.t.Context(), c, s, at, dir, ReadOptions{Keys: c.keys})
	if err != nil {
		if left := must(os.ReadDir(dir)); len(left) > 0 {
			c.t.Errorf("a failed Extract has left %v", left)
		}
		return got, "", err
	}
	return got, digestOfImage(dir), nil
}

// restores fails the test unless the moment restores to the given state.
func (c *cluster) restores(at Moment, want state) Extracted {
	c.t.Helper()
	got, digest, err := c.extract(c.series(), at)
	if err != nil || got.Position != want.Position || got.Revision != want.Revision || digest != want.digest {
		c.t.Fatalf("%+v restores to %+v with %s, error %v; want %+v", at, got, digest, err, want)
	}
	return got
}

// failure returns the error of restoring a moment.
func (c *cluster) failure(at Moment) error {
	_, _, err := c.extract(c.series(), at)
	return err
}

// stateAt returns the last recorded state that is not after the moment.
func (c *cluster) stateAt(at Moment) (last state) {
	for _, s := range c.history {
		if at.compare(s.Point) >= 0 {
			last = s
		}
	}
	return last
}
