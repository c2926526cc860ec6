package advice

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/backupcmd"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/clustercmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/recovercmd"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// world runs real servers and commands on a network in memory, inside a synctest bubble. The
// servers are configured with the flags of `muster serve`. By default n1, n2 and n3 found a
// cluster, and all other hosts join it. Arguments named hosts are lists separated by spaces.
type world struct {
	t        *testing.T
	root     string
	kit      *servertest.Cluster // for clients; the hosts are not its own, because they have real files
	net      *transport.Memory
	firewall *firewall
	hosts    map[string]*host
	mu       sync.Mutex // guards hosts and their flags; the test's own goroutine may read them without it
	ca       *testcert.Authority
	policy   cluster.Policy // of new clusters
	lister   lister
	app      *application
	variant  variant

	asTCP       bool   // the rules for unauthenticated ports apply to servers that start from now on
	hasData     bool   // dataKey was written, and must not be lost
	twoClusters bool   // the nodes need not end up in one cluster
	at          string // the host that shows the advice
	refused     string // the command whose refusal shows the advice; "" if `muster why` shows it
	awaited     string // the keys of the case
	advice      string // as it was printed
}

// host is one machine of a world.
type host struct {
	flags  map[string]string
	disk   *faultyDisk
	files  *descriptors.Pool // nil: no limit
	server *server.Server    // nil if it is stopped
	mock   *stranger         // runs in place of the server, or nil

	startAgain func() (*server.Server, error)
}

const dataKey = "data"

// inWorld calls test with a world that has no hosts yet.
func inWorld(t *testing.T, test func(*world)) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		w := &world{t: t, root: t.TempDir(), kit: c, net: c.Net, firewall: newFirewall(), hosts: map[string]*host{}}
		t.Cleanup(func() { w.stop(strings.Join(slices.Collect(maps.Keys(w.hosts)), " ")) })
		test(w)
	})
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) path(name string) string { return filepath.Join(w.root, name) }

// file writes a file and returns its path.
func (w *world) file(name, content string) string {
	w.check(os.WriteFile(w.path(name), []byte(content), 0o600))
	return w.path(name)
}

func (w *world) host(name string) *host {
	if w.hosts[name] == nil {
		w.mu.Lock()
		w.hosts[name] = &host{flags: map[string]string{}, disk: &faultyDisk{FS: fsys.OS}}
		w.mu.Unlock()
		w.set(name, "--name="+name, "--data-dir="+w.path(name), "--listen="+name+":2379", "--cache-bytes=1048576",
			"--peer-listen="+mustertest.Addr(name), "--heartbeat-interval=200ms", seeds("n1 n2 n3"))
		if !slices.Contains([]string{"n1", "n2", "n3"}, name) {
			w.set(name, "--join-only")
		}
		if name == w.variant.host {
			w.set(name, w.variant.flag)
		}
	}
	return w.hosts[name]
}

// seeds returns the flag --seeds with the addresses of the hosts.
func seeds(hosts string) string {
	return "--seeds=" + strings.Join(strings.Fields(hosts), ":2380,") + ":2380"
}

// set changes flags for all later starts. "--flag=" removes a flag.
func (w *world) set(hosts string, flags ...string) {
	for name := range strings.FieldsSeq(hosts) {
		h := w.host(name)
		w.mu.Lock()
		for _, flag := range flags {
			key, _, _ := strings.Cut(flag, "=")
			h.flags[key] = flag
			if flag == key+"=" {
				delete(h.flags, key)
			}
		}
		w.mu.Unlock()
	}
}

// start starts or restarts servers, after it has changed their flags.
func (w *world) start(hosts string, flags ...string) {
	w.t.Helper()
	w.stop(hosts)
	w.set(hosts, flags...)
	for name := range strings.FieldsSeq(hosts) {
		h, set := w.host(name), pflag.NewFlagSet("serve", pflag.ContinueOnError)
		parsed := serveflags.New(set)
		if w.variant.etcdFlags {
			w.parseEtcdFlags(name, set, parsed)
		} else {
			w.check(set.Parse(slices.Collect(maps.Values(h.flags))))
		}
		cfg, err := parsed.ServerConfig(slog.New(slog.NewTextHandler(w.t.Output(), nil)))
		w.check(err)
		cfg.Node.Network, cfg.Node.Policy = w.net.Node(name), w.policy
		if w.variant.etcdFlags {
			cfg.Node.Policy.AllVote, cfg.Node.Policy.ListedOnly = true, true
		}
		w.firewall.config(name, &cfg.Node)
		w.net.Up(name)
		d := private.Options(&cfg.Node)
		d.ClientNetwork, d.FS, d.Descriptors = w.net.Node(name), h.disk, h.files
		if w.asTCP {
			cfg.Node.Network, d.ClientNetwork = bubble.AsTCP(cfg.Node.Network), bubble.AsTCP(d.ClientNetwork)
		}
		h.server, err = server.Start(w.t.Context(), cfg)
		w.check(err)
		h.startAgain = func() (*server.Server, error) { return server.Start(w.t.Context(), cfg) }
	}
}

// supervise does what `muster serve` and an attentive operator do meanwhile: it starts the servers again that ask for
// it, and approves new nodes. It must not run at the same time as other methods of w.
func (w *world) supervise() {
	for _, name := range w.running() {
		if h := w.hosts[name]; errors.Is(h.server.Err(), muster.ErrNeedsRepair) {
			var err error
			h.server, err = h.startAgain()
			w.check(err)
		}
	}
	w.approveIfAsked()
}

// await calls f, and supervises the servers until f returns.
func (w *world) await(f func()) {
	done := make(chan struct{})
	go func() { defer close(done); f() }()
	for {
		select {
		case <-done:
			return
		case <-time.After(200 * time.Millisecond):
			w.supervise()
		}
	}
}

// stop ends servers as a crash would, and repairs their disks.
func (w *world) stop(hosts string) {
	for name := range strings.FieldsSeq(hosts) {
		h := w.host(name)
		if h.mock != nil {
			h.mock.tr.Close()
			h.mock = nil
		}
		if h.server != nil {
			w.net.Down(name)
			h.disk.repair()
			_ = h.server.Close() // fails if a test has broken the disk
			h.server = nil
		}
	}
}

// startEmpty is like start, but first moves each data directory to NAME.old.
func (w *world) startEmpty(hosts string, flags ...string) {
	w.stop(hosts)
	for name := range strings.FieldsSeq(hosts) {
		w.move(name, name+".old")
	}
	w.start(hosts, flags...)
}

// startOld undoes startEmpty.
func (w *world) startOld(hosts string, flags ...string) {
	w.stop(hosts)
	for name := range strings.FieldsSeq(hosts) {
		w.move(name+".old", name)
	}
	w.start(hosts, flags...)
}

// rejoin starts servers with empty data directories and --join-only.
func (w *world) rejoin(hosts string) {
	w.startEmpty(hosts, "--join-only", "--single=", "--expect=", seeds("n1 n2 n3"))
}

func (w *world) move(from, to string) {
	w.check(os.RemoveAll(w.path(to)))
	w.check(os.Rename(w.path(from), w.path(to)))
}

func (w *world) copy(from, to string) { w.check(os.CopyFS(w.path(to), os.DirFS(w.path(from)))) }

// running returns the hosts that were started and not stopped by the test, sorted.
func (w *world) running() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(w.hosts)), func(n string) bool { return w.hosts[n].server == nil })
}

func (w *world) status(name string) *cluster.Status { return w.host(name).server.Status() }

// found starts a cluster that n1 leads, and writes dataKey.
func (w *world) found(hosts string, flags ...string) {
	w.t.Helper()
	w.set(hosts, seeds(hosts), "--join-only=")
	if hosts == "n1" {
		w.set(hosts, "--seeds=", "--single")
	}
	w.start(hosts, flags...)
	w.ready(hosts)
	w.retry("n1", "transfer n1")
	w.until("a write succeeds", func() bool { return w.put("n1", dataKey, 1) == nil })
	w.hasData = true
	time.Sleep(3 * time.Second)
}

// join starts servers and waits until they could be promoted.
func (w *world) join(hosts string, flags ...string) {
	w.start(hosts, flags...)
	w.ready(hosts)
	time.Sleep(5 * time.Second)
}

func (w *world) ready(hosts string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
	defer cancel()
	for name := range strings.FieldsSeq(hosts) {
		for {
			var err error
			s := w.host(name).server
			if w.await(func() { err = s.Ready(ctx) }); err == nil {
				break
			}
			select {
			case <-s.Done():
			case <-ctx.Done():
			}
			if w.supervise(); w.host(name).server == s {
				w.check(err)
			}
		}
	}
}

// block refuses the connections that one host opens to the peer ports of others.
func (w *world) block(from, hosts string) {
	for to := range strings.FieldsSeq(hosts) {
		w.firewall.close(w.net, from, to)
	}
}

// cut is like block, for both directions.
func (w *world) cut(from, hosts string) {
	for to := range strings.FieldsSeq(hosts) {
		w.block(from, to)
		w.block(to, from)
	}
}

// repairNetwork removes all rules of the firewall.
func (w *world) repairNetwork() {
	w.firewall.mu.Lock()
	defer w.firewall.mu.Unlock()
	for link := range w.firewall.rate {
		w.net.Cut(link[0], strings.TrimSuffix(link[1], ":2380"))
	}
	clear(w.firewall.closed)
	clear(w.firewall.rate)
}

// until waits for a condition. If that fails, it shows the reasons of all servers.
func (w *world) until(what string, ok func() bool) {
	w.t.Helper()
	eventually.NoError(w.t, what, func() error {
		if ok() {
			return nil
		}
		w.supervise()
		time.Sleep(100 * time.Millisecond) // poll rarely: most conditions run a command, and virtual time is cheap
		return allWhy{w}
	})
}

// allWhy is an error that asks the servers for their reasons when it is printed.
type allWhy struct{ w *world }

func (e allWhy) Error() (text string) {
	for _, name := range e.w.running() {
		text += fmt.Sprintf("\n%s reports %v", name, e.w.host(name).server.Why())
	}
	return text
}

// requestPromotion returns a command that fails on every refusal. `muster promote` reports some refusals as success.
func requestPromotion(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{Use: "request-promotion NAME"}, func(ctx context.Context, s *client.Session, args []string) error {
		return s.PrintDone(s.Promote(ctx, args[0]))
	})
}

// try runs a muster command with the given host as its endpoint.
func (w *world) try(at, args string) (string, error) {
	var out bytes.Buffer
	p := &cmdline.Process{Out: &out, Err: &out, Env: map[string]string{"MUSTER_ENDPOINT": at + ":2379"}}
	p.Network = w.net.Node(servertest.ClientHost)
	if w.clientTLS(at) != nil && !strings.HasPrefix(args, "cert renew") { // a certificate renews itself
		p.Env["MUSTER_TOKEN"] = w.token(at)
	}
	root := &cobra.Command{Use: "muster", SilenceErrors: true, SilenceUsage: true}
	for _, command := range []func(*cmdline.Process) *cobra.Command{
		clustercmd.Why, clustercmd.Status, clustercmd.Members, clustercmd.Plan,
		clustercmd.Approve, clustercmd.Leave, clustercmd.Pause, clustercmd.Policy,
		clustercmd.Promote, clustercmd.Remove, clustercmd.Resume, clustercmd.Transfer,
		clustercmd.Get, clustercmd.Put, clustercmd.Del, clustercmd.Alarm, clustercmd.Compact, clustercmd.Auth, clustercmd.Role, clustercmd.User,
		recovercmd.AbandonGenesis, recovercmd.Recover, backupcmd.Restore, backupcmd.Snapshot,
		backupcmd.Backup, clustercmd.Cert, clustercmd.Token, clustercmd.Quota, requestPromotion,
	} {
		cmd := command(p)
		root.AddCommand(cmd)
		if strings.HasPrefix(args+" ", cmd.Name()+" ") {
			break // building all commands takes longer than running one
		}
	}
	root.SetArgs(strings.Fields(args))
	root.SetOut(&out)
	var err error
	execute := func() {
		cmd, failure := root.ExecuteContextC(w.t.Context())
		err = cmdline.PrinterOf(cmd.Flags()).Finish(failure)
	}
	if strings.HasPrefix(args, "recover quorum") {
		w.await(execute) // it waits for a restart
	} else {
		execute()
	}
	if err != nil {
		return "", fmt.Errorf("muster %s: %w", args, err)
	}
	return out.String(), nil
}

// run is like try, but the command must succeed.
func (w *world) run(at, args string) string {
	w.t.Helper()
	out, err := w.try(at, args)
	w.check(err)
	return out
}

// retry repeats a command until it succeeds.
func (w *world) retry(at, args string) {
	w.t.Helper()
	w.until("muster "+args+" succeeds", func() bool {
		_, err := w.try(at, args)
		return err == nil
	})
}

// why returns all reasons that `muster why` gets from a host, or the reason why its server
// has ended.
func (w *world) why(at string) []event.Reason {
	out, err := w.try(at, "why --output json")
	if err != nil {
		w.until(at+" has ended", func() bool { return w.host(at).server.Err() != nil })
		return w.host(at).server.Why()
	}
	var answer admin.WhyAnswer
	w.check(json.Unmarshal([]byte(out), &answer))
	return allReasons(answer)
}

// call calls f with a connection to the etcd API of a host.
func (w *world) call(at string, f func(context.Context, *grpc.ClientConn) error) error {
	var options []grpc.DialOption
	config := w.clientTLS(at)
	if config != nil {
		options = append(options, grpc.WithAuthority(config.ServerName))
	}
	conn := w.kit.Dial(at+":2379", config, options...)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Second)
	defer cancel()
	return f(ctx, conn)
}

// put writes a value of the given size that can't be compressed.
func (w *world) put(at, key string, size int) error {
	value := make([]byte, size)
	var seed [32]byte
	copy(seed[:], key)
	rand.NewChaCha8(seed).Read(value)
	return w.call(at, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(key), Value: value})
		return err
	})
}

// checkServing checks that all running servers take writes, are in one cluster, and have the
// data.
func (w *world) checkServing() {
	w.t.Helper()
	for _, name := range w.running() {
		if w.isWitness(name) {
			w.ready(name)
			continue
		}
		w.until(name+" takes a write", func() bool { return w.put(name, "check", 1) == nil })
		if w.twoClusters {
			continue
		}
		if first := w.running()[0]; w.status(name).ClusterID != w.status(first).ClusterID {
			w.t.Fatalf("%s and %s are in different clusters", first, name)
		}
		w.check(w.call(name, func(ctx context.Context, conn *grpc.ClientConn) error {
			r, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(dataKey), Serializable: true})
			if err == nil && w.hasData && r.Count == 0 {
				return fmt.Errorf("%s has lost the data", name)
			}
			return err
		}))
	}
}
