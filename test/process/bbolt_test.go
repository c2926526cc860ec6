package process

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// bboltCluster runs examples/bbolt as three processes, each on a volume of 64 MiB.
type bboltCluster struct {
	t     *testing.T
	nodes []*member
	keys  int // number of keys that fill has written
}

// buildBbolt builds the example with the library in root.
func buildBbolt(t *testing.T, root string) string {
	program := filepath.Join(t.TempDir(), "bbolt")
	if err := testproc.Build(t.Context(), root, program, "./examples/bbolt"); err != nil {
		t.Fatal(err)
	}
	return program
}

func startBbolt(t *testing.T, program string) *bboltCluster {
	c := &bboltCluster{t: t, nodes: founders(t, 3)}
	for _, m := range c.nodes {
		smallDisk(t, m, 64)
		m.Program = program
		c.start(m)
	}
	return c
}

func (c *bboltCluster) start(m *member) {
	m.run(append([]string{"-dir", m.Dir, "-http", m.Client, "-peer", m.Peer}, m.Flags...)...)
}

// request returns the body of the response, or the text of an error.
func (c *bboltCluster) request(m *member, method string, key int, value []byte) (body string, ok bool) {
	req, err := http.NewRequestWithContext(c.t.Context(), method, fmt.Sprintf("http://%s/%06d", m.Client, key), bytes.NewReader(value))
	if err != nil {
		c.t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err.Error(), false
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return string(b), err == nil && resp.StatusCode == http.StatusOK
}

// put writes 100 kB. It returns the refusal if the disks have had no room for two seconds.
func (c *bboltCluster) put(key int) (refusal string) {
	c.t.Helper()
	value := make([]byte, 100_000)
	rand.Read(value)
	var since time.Time
	eventually(c.t, "a put is accepted or refused", func() bool {
		body, ok := c.request(c.nodes[0], http.MethodPut, key, value)
		if ok || !strings.Contains(body, "no disk space") {
			refusal = ""
			return ok
		}
		if refusal == "" {
			since = time.Now()
		}
		refusal = body
		return time.Since(since) > 2*time.Second
	})
	return refusal
}

// fill adds keys until there are as many as wanted, or one is refused.
func (c *bboltCluster) fill(keys int) (refusal string) {
	for ; c.keys < keys; c.keys++ {
		if refusal = c.put(c.keys); refusal != "" {
			break
		}
	}
	c.t.Logf("%d keys, %d MiB free", c.keys, freeMiB(c.t, c.nodes[0].Dir))
	return refusal
}

// overwrite writes all keys twice, unless one is refused.
func (c *bboltCluster) overwrite() {
	for i := 0; i < 2*c.keys && c.put(i%c.keys) == ""; i++ {
	}
}

// hasCaughtUp waits until m serves a linearizable read.
func (c *bboltCluster) hasCaughtUp(m *member) {
	c.t.Helper()
	eventually(c.t, m.Name+" serves reads", func() bool {
		if !m.Running() {
			c.t.Fatalf("%s has stopped", m.Name)
		}
		_, ok := c.request(m, http.MethodGet, c.keys-1, nil)
		return ok
	})
}

func TestMemberOnDiskReturnsToFullVolumes(t *testing.T) {
	depth.Slow(t)
	program := buildBbolt(t, "../..")
	for _, keys := range []int{100, 170} { // when the member leaves
		t.Run(fmt.Sprint(keys), func(t *testing.T) {
			c := startBbolt(t, program)
			away := c.nodes[2]
			c.fill(keys)
			c.overwrite()
			away.Kill()
			c.overwrite()
			if c.fill(1000) == "" {
				t.Fatal("no put was refused")
			}
			c.start(away)
			c.hasCaughtUp(away)

			away.Kill()
			if err := os.RemoveAll(away.Dir); err != nil {
				t.Fatal(err)
			}
			c.start(away)
			c.hasCaughtUp(away)
		})
	}
}

func TestKillsDuringInstallOnASmallVolume(t *testing.T) {
	depth.Slow(t)
	c := startBbolt(t, buildBbolt(t, "../.."))
	away := c.nodes[2]
	c.fill(170)
	c.overwrite()
	for _, file := range []string{"snapshot/receipt/data/store.db", "snapshot/trash-*", "machine/restored.db"} {
		away.Kill()
		c.overwrite()
		c.start(away)
		for began := time.Now(); time.Since(began) < 3*time.Second; { // the file may be gone before it is seen
			if found, _ := filepath.Glob(filepath.Join(away.Dir, file)); len(found) > 0 {
				t.Logf("killed at %s", file)
				break
			}
		}
		away.Kill()
		c.overwrite() // the member needs another snapshot
		c.start(away)
		c.hasCaughtUp(away)
	}
}

// Release 0.6.0 fills the volume completely with each attempt to restore, and loses its reserve files at the next start.
func TestMemberThatAReleaseLeftWithoutRoomStarts(t *testing.T) {
	depth.Slow(t)
	source := t.TempDir()
	testproc.V06.Files(t, source)
	c := startBbolt(t, buildBbolt(t, source))
	away := c.nodes[2]
	c.fill(100)
	c.overwrite()
	c.hasCaughtUp(away)
	away.term()
	c.overwrite()
	c.overwrite()
	// Besides the old state and its snapshot, leave room for the leader's snapshot, but not for all of its copy.
	size := lastFileSize(t, away.Dir, "machine/store.db") + lastFileSize(t, away.Dir, "snapshot/image-*/data/store.db") +
		lastFileSize(t, c.nodes[0].Dir, "machine/store.db")*7/4
	run(t, "mount", "-o", fmt.Sprint("remount,size=", size), filepath.Dir(away.Dir))
	for range 3 {
		// The release usually exits, but may also keep running while its own snapshots fail.
		c.start(away)
		for began := time.Now(); away.Running() && time.Since(began) < 5*time.Second; {
			time.Sleep(10 * time.Millisecond)
		}
		away.Kill()
	}
	away.Program = buildBbolt(t, "../..")
	c.start(away)
	c.hasCaughtUp(away)
}

// lastFileSize returns the size of the last file in dir that matches the pattern.
func lastFileSize(t *testing.T, dir, pattern string) int64 {
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if len(names) == 0 {
		t.Fatalf("no %s in %s: %v", pattern, dir, err)
	}
	info, err := os.Stat(names[len(names)-1])
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}

// drain deletes all keys.
func (c *bboltCluster) drain() {
	for key := range c.keys {
		eventually(c.t, "a key is deleted", func() bool {
			_, ok := c.request(c.nodes[0], http.MethodDelete, key, nil)
			return ok
		})
	}
	c.keys = 0
}

func TestDrainedStoreAcceptsWrites(t *testing.T) {
	depth.Slow(t)
	c := startBbolt(t, buildBbolt(t, "../.."))
	for range 2 {
		// The limit is near 180 keys, but is lower while a snapshot is sent to a member that lags.
		if c.fill(1000); c.keys < 100 {
			t.Fatalf("only %d keys were accepted", c.keys)
		}
		c.drain()
		eventually(t, "a put is accepted", func() bool { return c.put(0) == "" })
	}
}

// The example of release 0.6.0 copies its whole file into each snapshot, as most programs on bbolt do.
func TestAdviceForAFileThatNeverShrinks(t *testing.T) {
	depth.Slow(t)
	source := t.TempDir()
	testproc.V06.Files(t, source, "examples/bbolt")
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(t.TempDir(), "bbolt")
	released := filepath.Join(source, "examples/bbolt")
	run(t, "go", "-C", root, "build", "-o", program, filepath.Join(released, "file.go"), filepath.Join(released, "store.go"),
		copyFileTo(t, filepath.Join(root, "examples/bbolt/main.go"), released)) // its deletes use the reserve
	c := startBbolt(t, program)
	if refusal := c.fill(1000); !strings.Contains(refusal, "compact that file") {
		t.Fatalf("the refusal is %q", refusal)
	}
	c.drain()
	for _, m := range c.nodes {
		m.term()
		compactBbolt(t, filepath.Join(m.Dir, "machine", "store.db"))
		c.start(m)
		eventually(t, m.Name+" is back", func() bool {
			body, _ := c.request(m, http.MethodGet, 0, nil)
			return strings.Contains(body, "404")
		})
	}
	eventually(t, "a put is accepted", func() bool { return c.put(0) == "" })
	if refusal := c.fill(150); refusal != "" {
		t.Error(refusal)
	}
}

func copyFileTo(t *testing.T, file, dir string) string {
	run(t, "cp", file, dir)
	return filepath.Join(dir, filepath.Base(file))
}

// compactBbolt does what `bbolt compact` does, and replaces the file by the result.
func compactBbolt(t *testing.T, name string) {
	src, err := bolt.Open(name, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer src.Close()
	dst, err := bolt.Open(name+".new", 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer dst.Close()
	if err := bolt.Compact(dst, src, 0); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(name+".new", name); err != nil {
		t.Fatal(err)
	}
}
