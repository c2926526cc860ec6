package comparison

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// The names of the clients.
const (
	goClient   = "go"
	python     = "python"
	node       = "node"
	kubernetes = "kubernetes"
)

// A client is an application on one of etcd's libraries.
type client struct {
	name  string
	find  func() error // returns an error if a program is missing
	start func(*trial) burster
}

// A burst is a number of puts and lists that a client sends at once.
type burst struct{ puts, size, lists int }

// A burster sends a burst, and waits for the responses.
type burster func(burst)

// allClients lists the clients in the order of their start. kube-apiserver is first, because it needs the processors
// for some seconds.
var allClients = []client{
	{kubernetes, sync.OnceValue(findKubernetes), startKubernetes},
	{goClient, func() error { return nil }, startGo},
	{python, sync.OnceValue(findPython), startPython},
	{node, sync.OnceValue(findNode), startNode},
}

// allConditions lists the conditions under which each event happens.
var allConditions = []struct {
	name string
	conditions
}{
	{"fast", conditions{}},
	{"slow-syncs", conditions{slowSyncs: true}},
	{"slow-reads", conditions{slowReads: true}},
	{"slow-link", conditions{slowLink: true}},
	{"one-processor", conditions{oneProcessor: true}},
	{"small-memory", conditions{smallMemory: true}},
}

// allEvents lists what happens to a cluster of three. Each event ends with all members serving.
var allEvents = []struct {
	name   string
	happen func(*trial)
}{
	{"leader-crash", func(r *trial) { r.crash(r.leader()) }},
	{"leader-stop", func(r *trial) { r.stop(r.leader()) }},
	{"leader-pause", func(r *trial) { r.freeze(r.leader()) }},
	{"leader-replacement", func(r *trial) { r.replace(r.leader()) }},
	{"follower-crash", func(r *trial) { r.crash(r.after(r.leader())) }},
	{"follower-stop", func(r *trial) { r.stop(r.after(r.leader())) }},
	{"follower-pause", func(r *trial) { r.freeze(r.after(r.leader())) }},
	{"follower-replacement", func(r *trial) { r.replace(r.after(r.leader())) }},
	{"rolling-restart", (*trial).rollingRestart},
}

// quickScenarios lists the combinations of event and conditions that run by default.
var quickScenarios = []string{"leader-crash-slow-syncs"}

// scenarios returns the regressions, and each event under each of the conditions.
func scenarios() []scenario {
	all := slices.Clone(regressions)
	for _, c := range allConditions {
		for _, e := range allEvents {
			name := e.name + "-" + c.name
			all = append(all, scenario{
				name:       name,
				members:    3,
				conditions: c.conditions,
				play:       func(r *trial) { r.playEvent(e.happen) },
				deep:       !slices.Contains(quickScenarios, name),
			})
		}
	}
	return all
}

// playEvent starts the clients, lets the event happen while they work, and then has each client send a burst.
func (r *trial) playEvent(happen func(*trial)) {
	admin := r.newGoClient()
	r.fill(admin, "list", 1, 50, 100)
	var bursters []burster
	for _, c := range allClients {
		if c.find() == nil {
			bursters = append(bursters, c.start(r))
		}
	}
	r.awaitOthers()
	r.pause(window)
	held := r.leasedKeys(admin)
	r.beginCounting()

	happen(r)
	r.settle()
	r.countAlerts("after the recovery")

	b := burst{puts: 32, size: 16_000, lists: 100}
	if r.conditions.smallMemory {
		b.size = 1_000_000
	}
	for _, send := range bursters {
		send(b)
	}
	now := r.leasedKeys(admin)
	for key := range held {
		if !now[key] {
			r.add("store: lost keys of leases, locks and elections", 1)
		}
	}
}

// leasedKeys returns the keys of the clients' leases, locks and elections.
func (r *trial) leasedKeys(c *clientv3.Client) map[string]bool {
	keys := map[string]bool{}
	for _, prefix := range []string{"/leases/", "/locks/", "/elections/", "election/"} {
		r.retry("the keys are listed", func(ctx context.Context) error {
			resp, err := c.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
			if err != nil {
				return err
			}
			for _, kv := range resp.Kvs {
				keys[string(kv.Key)] = true
			}
			return nil
		})
	}
	return keys
}

// retry calls f until it succeeds.
func (r *trial) retry(what string, f func(context.Context) error) {
	eventually.NoError(r.t, what, func() error {
		ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
		defer cancel()
		return f(ctx)
	})
}

// after returns the member that follows m in the list of members.
func (r *trial) after(m *system.Member) *system.Member {
	all := r.cluster.Members
	return all[(slices.Index(all, m)+1)%len(all)]
}

// strike prepares for an event that takes a member away.
//
// Chance decides which streams and requests are at that member. On average they are those of a third of the workers,
// and that is the allowance. What a library can't hide from its application has none: ended watches, and lost leases
// and locks.
func (r *trial) strike() {
	r.scrape()
	r.beginEvent()
	for _, c := range allClients {
		for _, kind := range []string{"request", "renewal", "stream"} {
			r.allow(c.name+": "+activityKinds[kind].measure, workers/3)
		}
	}
	r.allow(failedCalls, workers)
	r.allow(failedProposals, workers)
	r.allow(extraCalls, 10*workers)
}

// outage waits until the remaining members have a leader, and counts the alerts that fire from then on.
func (r *trial) outage() {
	r.leader()
	r.pause(time.Second)
	r.countAlerts("while a member is down")
}

func (r *trial) crash(m *system.Member) {
	r.strike()
	m.Kill()
	r.outage()
	r.restart(m)
}

func (r *trial) stop(m *system.Member) {
	r.strike()
	r.must(m.Stop())
	r.outage()
	r.restart(m)
}

// freeze pauses a member for five seconds. That is longer than an election, and too short for a lease to expire.
func (r *trial) freeze(m *system.Member) {
	r.strike()
	m.Signal(syscall.SIGSTOP)
	r.pause(5 * time.Second)
	m.Signal(syscall.SIGCONT)
	r.must(m.WaitReady())
}

// replace follows etcd's guide for a member that has lost its disk: remove it, add a new one, and start that.
func (r *trial) replace(m *system.Member) {
	status, err := memberStatus(m)
	r.must(err)
	id := status.Header.MemberId
	r.strike()
	m.Kill()
	r.outage()
	c, peer := r.newGoClient(), "http://"+m.Peer
	c.SetEndpoints(r.after(m).Client)
	// A change may have happened although its request has failed, so the list of members decides.
	change := func(what string, want int, try func(context.Context) error) {
		r.retry(what, func(ctx context.Context) error {
			if list, err := c.MemberList(ctx); err != nil || len(list.Members) == want {
				return err
			}
			r.pause(pace)
			return try(ctx)
		})
	}
	change("the member is removed", 2, func(ctx context.Context) error { return errorOf(c.MemberRemove(ctx, id)) })
	change("a member is added", 3, func(ctx context.Context) error { return errorOf(c.MemberAdd(ctx, []string{peer})) })
	r.must(m.Wipe())
	r.restart(m)
	r.retry("the new member votes", func(context.Context) error {
		status, err := memberStatus(m)
		if err == nil && status.IsLearner {
			return errors.New("it is a learner")
		}
		return err
	})
}

// rollingRestart stops and starts each member in turn, the leader last.
func (r *trial) rollingRestart() {
	m := r.leader()
	for range r.cluster.Members {
		m = r.after(m)
		r.strike()
		r.must(m.Stop())
		r.restart(m)
		r.pause(window)
	}
}

// requireClients is the environment variable that makes a missing client an error, and likewise a machine that
// can't slow a disk down. CI sets it.
const requireClients = "MUSTER_REQUIRE_CLIENTS"

// missingClients describes the clients whose programs are not installed. It returns "" if all are.
func missingClients() (text string, required bool) {
	var lines []string
	for _, c := range allClients {
		if err := c.find(); err != nil {
			lines = append(lines, fmt.Sprintf("the client %s is left out, because .ci/install has not installed it: %v", c.name, err))
		}
	}
	return strings.Join(lines, "\n"), os.Getenv(requireClients) != ""
}

func errorOf[T any](_ T, err error) error { return err }
