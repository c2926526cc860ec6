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

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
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
	order  order
	happen func(*trial)
}{
	{"leader-crash", allAtOnce, func(r *trial) { r.crash(r.leader()) }},
	{"leader-stop", allAtOnce, func(r *trial) { r.stop(r.leader()) }},
	{"leader-pause", allAtOnce, func(r *trial) { r.freeze(r.leader()) }},
	{"leader-replacement", allAtOnce, func(r *trial) { r.replace(r.leader()) }},
	{"follower-crash", allAtOnce, func(r *trial) { r.crash(r.after(r.leader())) }},
	{"follower-stop", allAtOnce, func(r *trial) { r.stop(r.after(r.leader())) }},
	{"follower-pause", todayFirst, func(r *trial) { r.freeze(r.after(r.leader())) }},
	{"follower-replacement", allAtOnce, func(r *trial) { r.replace(r.after(r.leader())) }},
	{"rolling-restart", allAtOnce, (*trial).rollingRestart},
	{"joiner-unreachable", allAtOnce, func(r *trial) { r.replaceAfterMistake(r.startUnreachable) }},
	{"joiner-stale-seeds", allAtOnce, func(r *trial) { r.replaceAfterMistake(r.startWithStaleSeeds) }},
	{"bulk-delete", todayFirst, (*trial).bulkDelete},
	{"bulk-revoke", todayFirst, (*trial).bulkRevoke},
	{"write-burst", todayFirst, (*trial).writeBurst},
}

// allLogins lists the ways in which clients identify themselves during the events of authEvents. python-etcd3
// takes no part, because it sends a login token only over TLS. npm's etcd3 doesn't replace a JWT that a change has
// outdated, and then fails on all servers.
var allLogins = []struct {
	name    string
	login   login
	clients []string
}{
	{"simple-tokens", simpleTokens, []string{goClient, node}},
	{"jwt", jwt, []string{goClient}},
	{"certificates", certificates, []string{goClient}},
}

// authEvents lists what an administrator does to users and roles.
var authEvents = []struct {
	name         string
	happen       func(*trial)
	authDisabled bool
}{
	{name: "same-password", happen: (*trial).setSamePassword},
	{name: "revoked-role", happen: (*trial).revokeRole},
	{name: "other-users", happen: (*trial).changeOtherUsers},
	{name: "auth-enable", happen: (*trial).enableAuth, authDisabled: true},
}

// quickScenarios lists the combinations that run by default, each with the clients that it then has. At full depth, a
// scenario has all clients that can take part.
var quickScenarios = map[string][]string{
	"leader-crash-slow-syncs":     {kubernetes, goClient, python, node},
	"joiner-stale-seeds-fast":     {goClient},
	"bulk-delete-fast":            {goClient},
	"same-password-simple-tokens": {goClient},
	"revoked-role-jwt":            {goClient},
	"auth-enable-simple-tokens":   {goClient},
	"other-users-simple-tokens":   {goClient},
}

// scenarios returns the regressions, each event under each of the conditions, and each change of users with each login.
func scenarios() []scenario {
	all := slices.Clone(regressions)
	add := func(name string, o order, c conditions, happen func(*trial), clients ...string) {
		few, quick := quickScenarios[name]
		if !depth.Full() {
			clients = few
		}
		play := func(r *trial) { r.playEvent(happen, clients) }
		all = append(all, scenario{name: name, members: 3, conditions: c, play: play, deep: !quick, order: o})
	}
	for _, c := range allConditions {
		for _, e := range allEvents {
			add(e.name+"-"+c.name, e.order, c.conditions, e.happen, kubernetes, goClient, python, node)
		}
	}
	for _, l := range allLogins {
		for _, e := range authEvents {
			clients := l.clients
			if e.authDisabled {
				clients = []string{goClient} // npm's etcd3 doesn't start with a password until authentication is enabled
			}
			add(e.name+"-"+l.name, todayFirst, conditions{login: l.login, authDisabled: e.authDisabled}, e.happen, clients...)
		}
	}
	return all
}

// playEvent starts the named clients, lets the event happen while they work, and then has each client send a burst.
func (r *trial) playEvent(happen func(*trial), clients []string) {
	r.fill(r.admin, "list", 1, 50, 100)
	var bursters []burster
	for _, c := range allClients {
		if slices.Contains(clients, c.name) && c.find() == nil {
			bursters = append(bursters, c.start(r))
		}
	}
	r.awaitOthers()
	r.pause(window)
	held := r.leasedKeys()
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
	now := r.leasedKeys()
	for key := range held {
		if !now[key] {
			r.add("store: lost keys of leases, locks and elections", 1)
		}
	}
}

// leasedKeys returns the keys of the clients' leases, locks and elections.
func (r *trial) leasedKeys() map[string]bool {
	keys := map[string]bool{}
	for _, prefix := range []string{"/leases/", "/locks/", "/elections/", "election/"} {
		r.retry("the keys are listed", func(ctx context.Context) error {
			resp, err := r.admin.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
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
func (r *trial) after(m *testproc.Member) *testproc.Member {
	all := r.cluster.Members
	return all[(slices.Index(all, m)+1)%len(all)]
}

// strike prepares for an event that takes a member away.
//
// Chance decides which streams and requests are at that member. On average they are those of a third of the workers,
// and that is the allowance; [counts.allow] says why it is enough. It includes quiet watches, which can't resume at a
// compacted revision: those of kube-apiserver's caches, and a worker's two waits, which share a stream. There is none
// for the end of a busy watch, or for lost leases and locks.
func (r *trial) strike() {
	r.scrape()
	r.beginEvent()
	for _, c := range allClients {
		for _, kind := range []string{"request", "renewal", "stream"} {
			r.allow(c.name+": "+activityKinds[kind].measure, workers/3)
		}
		r.allow(c.name+": "+activityKinds["wait"].measure, 2*workers/3)
	}
	r.allow(restartedCaches, watchCaches/3)
	// Each of the 24 workers has at most one request in flight, which fails if it needs the lost member.
	r.allow(failedCalls, workers)
	r.allow(failedProposals, workers)
	// The caches and the workers have about 100 streams. A third of them are reopened, and some need a second attempt.
	r.allow(extraCalls, 10*workers)
}

// outage waits until the remaining members have a leader, and counts the alerts that fire from then on.
func (r *trial) outage() {
	r.leader()
	r.pause(time.Second)
	r.countAlerts("while a member is down")
}

func (r *trial) crash(m *testproc.Member) {
	r.strike()
	m.Kill()
	r.outage()
	r.restart(m)
}

func (r *trial) stop(m *testproc.Member) {
	r.strike()
	r.must(m.Stop(system.Patience))
	r.outage()
	r.restart(m)
}

// freeze pauses a member for five seconds. That is longer than an election, and too short for a lease to expire.
func (r *trial) freeze(m *testproc.Member) {
	r.strike()
	m.Signal(syscall.SIGSTOP)
	r.pause(5 * time.Second)
	m.Signal(syscall.SIGCONT)
	r.must(m.WaitReady())
}

// replace follows etcd's guide for a member that has lost its disk: remove it, add a new one, and start that.
func (r *trial) replace(m *testproc.Member) {
	r.join(m, r.loseDisk(m))
}

// replaceAfterMistake replaces a follower, but first starts the new member in a way that keeps it from joining. Its
// address is among the clients' endpoints. The mistake lasts long enough for a request that hangs to time out.
func (r *trial) replaceAfterMistake(start func(*testproc.Member) error) {
	m := r.after(r.leader())
	id := r.loseDisk(m)
	r.must(start(m))
	r.pause(window)
	c := r.newGoClient()
	c.ActiveConnection().Connect()
	r.pause(time.Second)
	together(workers, func(i int) {
		ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
		defer cancel()
		watcher := clientv3.NewWatcher(c) // which has a stream of its own
		defer watcher.Close()
		if awaitEvent(watcher.Watch(ctx, "/tick")) != nil {
			r.add("go: new watches without an event", 1)
		}
		<-ctx.Done()
	})
	m.Kill()
	r.wipe(m)
	r.join(m, id)
}

// startUnreachable starts a member that can connect to the others, while they can't connect to it.
func (r *trial) startUnreachable(m *testproc.Member) error {
	m.PeerListen = loopback.Addrs(r.t, 1)[0]
	defer func() { m.PeerListen = "" }()
	return m.Start()
}

// startWithStaleSeeds starts a member that has no contact with the others, as behind a firewall.
func (r *trial) startWithStaleSeeds(m *testproc.Member) error {
	stale := *m
	stale.Founders = nil
	for i, addr := range loopback.Addrs(r.t, len(m.Founders)) {
		stale.Founders = append(stale.Founders, &testproc.Member{Name: m.Founders[i].Name, Peer: addr})
		if m.Founders[i] == m {
			stale.Peer = addr
		}
	}
	return m.Run(stale.Args()...)
}

// wipe deletes the data directory of a member that doesn't run. At its next start, the member joins the cluster.
func (r *trial) wipe(m *testproc.Member) {
	r.must(m.Wipe())
	if m.Kind == testproc.KindEtcd {
		m.Flags = append(m.Flags, "--initial-cluster-state=existing")
	}
}

// loseDisk kills a member and wipes its disk. It returns the ID that the member had.
func (r *trial) loseDisk(m *testproc.Member) (id uint64) {
	status, err := memberStatus(m)
	r.must(err)
	r.strike()
	m.Kill()
	r.outage()
	r.wipe(m)
	return status.Header.MemberId
}

// join removes the member with the given ID, adds and starts m in its place, and waits until m votes.
func (r *trial) join(m *testproc.Member, id uint64) {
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
		r.must(m.Stop(system.Patience))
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
