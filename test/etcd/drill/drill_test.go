package drill

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

var (
	seed     = flag.Uint64("seed", 1, "seed of the drill")
	duration = flag.Duration("for", 0, "repeat the faults for this long")
)

// fault is something that the drill does to a member. It leaves the member running.
type fault struct {
	name string
	do   func(*drill, *member)
}

// format2Fault needs store format 2.
var format2Fault = fault{"damage a blob file", func(d *drill, m *member) { d.damage(m, "machine/db-*/*.blob") }}

// faults lists the faults for both store formats.
var faults = []fault{
	{"replace with etcdctl", (*drill).replace},
	{"run the previous release", (*drill).downgrade},
	{"block connections to it", func(d *drill, m *member) {
		d.partition(m, func(_, to string) bool { return to == m.Name })
	}},
	{"block connections from it", func(d *drill, m *member) {
		d.partition(m, func(from, _ string) bool { return from == m.Name })
	}},
	{"block one link", (*drill).blockLink},
	{"damage a table", func(d *drill, m *member) { d.damage(m, "machine/db-*/*.sst") }},
	{"damage the log", func(d *drill, m *member) { d.damage(m, "log/*") }},
	{"damage any file", func(d *drill, m *member) {
		d.damage(m, "*", "machine/*", "machine/*/*", "snapshot/*/*", "snapshot/*/*/*")
	}},
}

func TestMain(m *testing.M) {
	ramdisk.Use()
	m.Run()
}

func TestDrill(t *testing.T) {
	d := newDrill(t, *seed)
	d.awaitWrites(600) // enough for a snapshot
	start, count := time.Now(), 0
	play := func(faults ...fault) {
		for _, i := range d.random.Perm(len(faults)) {
			m := d.members[d.random.IntN(len(d.members))]
			t.Logf("%v: %s: %s", time.Since(start).Round(time.Second), m.Name, faults[i].name)
			checkWatch := d.watchQuietly(d.others(m)[count%3])
			faults[i].do(d, m)
			d.checkKeys(m)
			d.awaitHealthy()
			checkWatch()
			d.awaitWrites(20)
			count++
		}
	}
	for time.Since(start) < *duration/3 {
		play(faults...)
	}
	d.switchFormat()
	for again := true; again; again = time.Since(start) < *duration {
		play(append(faults, format2Fault)...)
	}
	d.writers.stop()
	d.checkEqual()
	t.Logf("seed %d: %d faults, %d acknowledged writes", *seed, count, d.writers.count())
}

// replace replaces a member, which may be running, as etcd's manual describes.
func (d *drill) replace(m *member) {
	var s cluster.Status
	d.await(m.Name+" reports its ID", func(ctx context.Context) error { return m.get(ctx, "/v1/status", &s) })
	if d.random.IntN(2) == 0 {
		m.Kill()
	}
	// ifRepeated is the error of a command whose earlier attempt has succeeded.
	etcdctl := func(ifRepeated string, args ...string) {
		d.await("etcdctl succeeds", func(ctx context.Context) error {
			out, err := run(ctx, d.etcdctl, append(args, "--endpoints", d.others(m)[0].Client)...)
			if strings.Contains(out, ifRepeated) {
				return nil
			}
			if err != nil {
				time.Sleep(250 * time.Millisecond) // each attempt starts a process
			}
			return err
		})
	}
	etcdctl("member not found", "member", "remove", fmt.Sprintf("%x", uint64(s.Self.KnownAs())))
	m.Kill()
	d.awaitReplaced(m)
	d.must(m.Wipe())
	m.damaged = nil
	etcdctl("Peer URLs already exists", "member", "add", m.Name, "--peer-urls", m.PeerURL())
	d.start(m, d.muster)
}

// awaitReplaced waits until the three other members are the voters, and take writes.
func (d *drill) awaitReplaced(m *member) {
	d.await(m.Name+" has no vote", func(ctx context.Context) error {
		var s cluster.Status
		if err := d.others(m)[0].get(ctx, "/v1/status", &s); err != nil {
			return err
		}
		if v := voters(s); len(v) != 3 || slices.Contains(v, m.Name) {
			return fmt.Errorf("the voters are %v", v)
		}
		return nil
	})
	d.awaitWrites(50)
}

// partition blocks connections until the standby has replaced m.
func (d *drill) partition(m *member, rule func(from, to string) bool) {
	d.firewall.block(rule)
	d.awaitReplaced(m)
	d.firewall.block(nil)
}

// blockLink blocks the connections from one other member to m for some seconds.
func (d *drill) blockLink(m *member) {
	other := d.others(m)[d.random.IntN(3)]
	d.firewall.block(func(from, to string) bool { return from == other.Name && to == m.Name })
	d.awaitWrites(500)
	d.firewall.block(nil)
}

// downgrade runs a member with the previous release for a while, and sometimes as the leader.
func (d *drill) downgrade(m *member) {
	m.Kill() // with SIGTERM it would give its vote to the standby
	d.start(m, d.released)
	d.awaitHealthy()
	if d.random.IntN(2) == 0 {
		out, _ := run(d.t.Context(), d.muster, "transfer", m.Name, "--endpoint", m.Client) // refused for a standby
		d.t.Log(strings.TrimSpace(out))
	}
	d.awaitWrites(200)
	d.checkKeys(m)
	d.must(m.Stop(system.Patience))
	d.start(m, d.muster)
}

// switchFormat restarts each member with store format 2.
func (d *drill) switchFormat() {
	d.storeFormat = 2
	for _, m := range d.members {
		m.Kill()
		d.start(m, d.muster)
		d.awaitHealthy()
	}
}

// damage flips bytes in a file that matches one of the patterns, while the member is running
// or stopped. The member is restarted in both cases, because it reads some files only then.
func (d *drill) damage(m *member, patterns ...string) {
	running, which, where := d.random.IntN(2) == 0, d.random.Float64(), d.random.Float64()
	// A member gives up a disk that keeps failing; see docs/operate/failures/damage.md.
	if n := len(m.damaged); n == 20 || n >= 5 && time.Since(m.damaged[n-5]) < 4*time.Minute {
		d.t.Log("replacing the member first, because its disk has failed too often")
		d.replace(m)
		d.awaitHealthy()
	}
	m.damaged = append(m.damaged, time.Now())
	if !running {
		m.Kill()
	}
	d.await("a file is damaged", func(context.Context) error { // a running member may delete the file
		files := filesWithData(m.Dir, patterns)
		if len(files) == 0 {
			return fs.ErrNotExist
		}
		file := files[int(which*float64(len(files)))]
		d.t.Logf("%s, running: %t", strings.TrimPrefix(file, m.Dir), running)
		return flip(file, where)
	})
	if running {
		d.checkKeys(m)
		d.awaitWrites(50)
		d.must(m.Alive())
		m.Kill()
	}
	d.start(m, d.muster)
}

func filesWithData(dir string, patterns []string) (files []string) {
	for _, p := range patterns {
		found, _ := filepath.Glob(filepath.Join(dir, p))
		files = append(files, found...)
	}
	return slices.DeleteFunc(files, func(file string) bool {
		info, err := os.Stat(file)
		return err != nil || info.IsDir() || info.Size() == 0
	})
}

// flip inverts up to 8 bytes of a file in place. where is the position, from 0 to 1, in the
// data before any preallocated space.
func flip(file string, where float64) error {
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	at := int(where * float64(len(strings.TrimRight(string(b), "\x00"))))
	b = b[at:min(at+8, len(b))]
	for i := range b {
		b[i] ^= 0xff
	}
	f, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, int64(at))
	return errors.Join(err, f.Close())
}
