package process

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	poll "github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// keysCluster is a cluster of the program typedkeys, whose members may use this library or the released one.
type keysCluster struct {
	t                 *testing.T
	members           []*testproc.Member
	current, released string
}

func newKeysCluster(t *testing.T) *keysCluster {
	depth.Slow(t)
	t.Parallel()
	current, released := buildProgram(t, ".", "typedkeys"), buildProgram(t, releasedSource(t), "typedkeys")
	return &keysCluster{t, testproc.Founders(t, 3, testproc.Config{}).Members, current, released}
}

func (c *keysCluster) run(binary, window, maxKeys string, indexes ...int) {
	for _, i := range indexes {
		m := c.members[i]
		m.Kill()
		m.Program = binary
		if err := m.Run(m.Dir, m.Client, m.Peer, testproc.Seeds(c.members), window, maxKeys); err != nil {
			c.t.Fatal(err)
		}
	}
}

func (c *keysCluster) get(i int, path string) (string, error) {
	client := http.Client{Timeout: 2 * time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(c.members[i].ClientURL() + path)
	if err != nil {
		return "", errors.Join(err, c.members[i].Alive())
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

// await repeats a request until its response begins with want.
func (c *keysCluster) await(i int, path, want string) {
	c.t.Helper()
	poll.NoError(c.t, path, func() error {
		got, err := c.get(i, path)
		if err == nil && !strings.HasPrefix(got, want) {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
}

func (c *keysCluster) fill(i, keys int) {
	if got, err := c.get(i, fmt.Sprint("/fill/", keys)); got != "0 failed" {
		c.t.Errorf("submit %d keys: %q, %v", keys, got, err)
	}
}

func (c *keysCluster) awaitEqualHashes() {
	c.t.Helper()
	poll.NoError(c.t, "equal hashes", func() error {
		var hashes, errs = [3]string{}, [3]error{}
		for i := range hashes {
			hashes[i], errs[i] = c.get(i, "/hash")
		}
		if hashes[0] == "" || hashes[0] != hashes[1] || hashes[0] != hashes[2] {
			return errors.Join(fmt.Errorf("the hashes are %q", hashes), errors.Join(errs[:]...))
		}
		return nil
	})
}

// The release forgets all but 100,000 keys. Once the members that submit are upgraded, no key is forgotten, and the
// members agree during the upgrade and during a downgrade.
func TestTypedKeysThroughUpgradeAndDowngrade(t *testing.T) {
	c := newKeysCluster(t)
	replaceUnderLoad := func(i int, binary string) {
		var load sync.WaitGroup
		load.Go(func() { c.fill((i+1)%3, 20_000) })
		c.run(binary, "0", "0", i)
		load.Wait()
		c.awaitEqualHashes()
	}
	c.run(c.released, "0", "0", 0, 1, 2)
	c.await(0, "/order/old", "1 <nil>")
	c.fill(0, 100_000)
	c.await(0, "/order/old", "100002 <nil>")

	c.awaitEqualHashes()
	replaceUnderLoad(0, c.current) // replays the evictions in the log
	replaceUnderLoad(1, c.current)
	c.await(0, "/order/new", "140003 <nil>")
	c.fill(0, 100_000)
	replaceUnderLoad(2, c.current)
	for i := range 3 {
		c.await(i, "/order/new", "140003 <nil>")
		c.await(i, "/snapshot", "<nil>")
	}

	replaceUnderLoad(0, c.released)
	c.await(0, "/order/new", "140003 <nil>") // from the snapshot
	replaceUnderLoad(2, c.released)
	replaceUnderLoad(1, c.released)
}

// An upgraded member refuses keys, and ages them with log entries that the release must apply in the same way.
func TestTypedKeyLimitBesideTheRelease(t *testing.T) {
	c := newKeysCluster(t)
	c.run(c.released, "8s", "100", 1, 2)
	c.run(c.current, "8s", "1", 0)
	c.await(0, "/order/a", "1 <nil>")
	c.await(0, "/order/b", "0 too many idempotency keys")
	c.awaitEqualHashes()
	c.await(0, "/order/b", "2 <nil>")
	c.awaitEqualHashes()
}
