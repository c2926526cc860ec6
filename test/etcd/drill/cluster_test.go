package drill

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// drill is a cluster of three voters and a standby, and its clients.
type drill struct {
	t        *testing.T
	random   *rand.Rand
	members  []*member
	firewall firewall
	writers  *writers

	muster, released, etcdctl string // paths of programs
	storeFormat               int    // for the next start of a member
}

type member struct {
	*testproc.Member
	damaged []time.Time // when files in its present data directory were damaged
}

func newDrill(t *testing.T, seed uint64) *drill {
	d := &drill{t: t, random: rand.New(rand.NewPCG(seed, 0)), released: testproc.LastRelease.Muster(t), storeFormat: 1}
	var err error
	d.muster, err = system.Muster.Build()
	d.must(err)
	d.etcdctl, err = system.Build("etcdctl", "test/etcd/tools", "go.etcd.io/etcd/etcdctl/v3")
	d.must(err)
	// The log is compacted often, so that the members have tables and snapshots.
	c := testproc.Founders(t, 4, testproc.Config{Flags: []string{"--snapshot-log-bytes=262144"}})
	for _, m := range c.Members {
		m.Founders, m.PeerListen = c.Members[:3], loopback.Addrs(t, 1)[0]
		d.firewall.listen(t, m.Peer, m.Name, m.PeerListen)
		d.members = append(d.members, &member{Member: m})
	}
	for _, m := range d.members {
		d.start(m, d.muster)
	}
	d.awaitHealthy()
	// Without target-voters, a standby that is replaced with `member add` would become a fourth voter.
	d.await("the policy is set", func(ctx context.Context) error {
		_, err := run(ctx, d.muster, "policy", "set", "dead-after=3s", "target-voters=3", "--endpoint", d.members[0].Client)
		return err
	})
	d.writers = startWriters(t, d.members)
	return d
}

func (d *drill) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// start starts a member with the given program.
func (d *drill) start(m *member, program string) {
	m.Program = program
	d.must(m.Start(fmt.Sprint("--store-format=", d.storeFormat)))
}

// others returns all members but m.
func (d *drill) others(m *member) []*member {
	return slices.DeleteFunc(slices.Clone(d.members), func(o *member) bool { return o == m })
}

// await calls check until it returns nil.
func (d *drill) await(what string, check func(context.Context) error) {
	d.t.Helper()
	err := eventually.Within(2*system.Patience, func() error {
		ctx, cancel := context.WithTimeout(d.t.Context(), 20*time.Second)
		defer cancel()
		return check(ctx)
	})
	if err != nil {
		d.t.Fatalf("waiting until %s: %v", what, err)
	}
}

// awaitHealthy waits until all members are healthy, and see three voters and a standby.
// The test fails if a member exits.
func (d *drill) awaitHealthy() {
	d.t.Helper()
	d.await("the cluster is healthy", func(ctx context.Context) error {
		for _, m := range d.members {
			d.must(m.Alive())
			var s cluster.Status
			if err := m.get(ctx, "/v1/status", &s); err != nil {
				return err
			}
			if len(s.Members) != 4 || len(voters(s)) != 3 || s.Joint {
				return fmt.Errorf("%s sees %+v", m.Name, s.Members)
			}
			if err := m.get(ctx, "/health", new(any)); err != nil {
				return err
			}
		}
		return nil
	})
}

// voters returns the names of the voters.
func voters(s cluster.Status) (names []string) {
	for _, m := range s.Members {
		if m.Role == cluster.Voter {
			names = append(names, m.Name)
		}
	}
	return names
}

// get decodes the JSON response to a GET request.
func (m *member) get(ctx context.Context, path string, into any) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.Client+path, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s of %s: %s", path, m.Name, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// run runs a program and returns its output.
func run(ctx context.Context, program string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%v: %w: %s", args, err, out)
	}
	return string(out), err
}
