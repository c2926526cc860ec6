package comparison

import (
	"cmp"
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

// newGoClient returns etcd's Go client for the applications' user, with all endpoints.
func (r *trial) newGoClient(options ...grpc.DialOption) *clientv3.Client {
	return r.connect(appUser, r.endpoints, options...)
}

// connect returns etcd's Go client, which is closed when the trial ends.
func (r *trial) connect(user string, endpoints []string, options ...grpc.DialOption) *clientv3.Client {
	config := r.clientConfig(user, endpoints)
	config.DialOptions = options
	c, err := clientv3.New(config)
	r.must(err)
	r.t.Cleanup(func() { c.Close() })
	return c
}

// clientConfig returns the defaults of etcd's Go client, and the user's credentials if the cluster has users.
func (r *trial) clientConfig(user string, endpoints []string) clientv3.Config {
	config := clientv3.Config{Endpoints: endpoints, TLS: r.tls[user], Logger: zap.NewNop()}
	if r.hasPasswords() {
		config.Username, config.Password = user, password
	}
	return config
}

// newSession returns a session whose lease is renewed until the clients stop.
func (r *trial) newSession(c *clientv3.Client, ttl int) (s *concurrency.Session) {
	r.retry("a session begins", func(context.Context) (err error) {
		s, err = concurrency.NewSession(c, concurrency.WithTTL(ttl), concurrency.WithContext(r.ctx))
		return err
	})
	return s
}

// goApplication is an application on etcd's Go client.
type goApplication struct{ *trial }

// startGo starts the workers, each with a client of its own. Each also waits for the lock and the election of another.
func startGo(r *trial) burster {
	g := goApplication{r}
	var sessions []*concurrency.Session
	for i := range workers {
		c := r.newGoClient()
		s := r.newSession(c, leaseTTL)
		sessions = append(sessions, s)
		r.retry("a worker has its lock", mutex(s, i).Lock)
		r.retry("a worker is elected", func(ctx context.Context) error { return election(s, i).Campaign(ctx, "winner") })
		r.clients.Go(func() { g.sendRequests(c, i) })
		r.clients.Go(func() { g.watch(c, i) })
		r.clients.Go(func() { g.renew(s, i) })
	}
	for i := range workers {
		s := sessions[(i+1)%workers]
		r.clients.Go(func() { g.wait("lock", i, mutex(s, i).Lock) })
		campaign := func(ctx context.Context) error { return election(s, i).Campaign(ctx, "waiter") }
		r.clients.Go(func() { g.wait("election", i, campaign) })
	}
	return g.burst
}

func mutex(s *concurrency.Session, i int) *concurrency.Mutex {
	return concurrency.NewMutex(s, fmt.Sprint("/locks/go/", i))
}

func election(s *concurrency.Session, i int) *concurrency.Election {
	return concurrency.NewElection(s, fmt.Sprint("/elections/go/", i))
}

func (g goApplication) report(kind string, i int, failure string) {
	g.trial.report(activity{goClient, fmt.Sprint(kind, " ", i)}, failure)
}

func (g goApplication) sendRequests(c *clientv3.Client, i int) {
	key := fmt.Sprint("/go/", i)
	if i == 0 {
		key = "/tick" // which all clients watch
	}
	requests := []clientv3.Op{
		clientv3.OpPut(key, "value"),
		clientv3.OpGet(key),
		clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Value(key), "=", "value")},
			[]clientv3.Op{clientv3.OpPut(key, "other")}, nil),
		clientv3.OpGet("/list/", clientv3.WithPrefix()),
	}
	for n := i; g.pause(pace); n++ {
		ctx, cancel := context.WithTimeout(g.ctx, requestTimeout)
		_, err := c.Do(ctx, requests[n%len(requests)])
		cancel()
		g.report("request", i, describe(err))
	}
}

// watch watches as etcdctl and kube-apiserver do. It begins again if the client gives the watch up.
func (g goApplication) watch(c *clientv3.Client, i int) {
	for g.pause(pace) {
		var err error
		for resp := range c.Watch(clientv3.WithRequireLeader(g.ctx), "/tick") {
			if err = resp.Err(); err == nil {
				g.report("watch", i, "")
			}
		}
		g.report("watch", i, cmp.Or(describe(err), "closed"))
	}
}

// renew reports the renewals of a session's lease.
func (g goApplication) renew(s *concurrency.Session, i int) {
	renewals, err := s.Client().KeepAlive(g.ctx, s.Lease())
	if err == nil {
		for range renewals {
			g.report("renewal", i, "")
		}
	}
	g.report("lease", i, cmp.Or(describe(err), "the session has ended"))
}

// wait waits for a lock or an election that its holder never gives up. It begins again after a failure.
func (g goApplication) wait(kind string, i int, acquire func(context.Context) error) {
	for g.pause(pace) {
		err := acquire(g.ctx)
		if err == nil {
			g.report(kind, i, "another client has got it")
			return
		}
		g.trial.report(activity{goClient, fmt.Sprint("wait ", kind, i)}, describe(err))
	}
}

func (g goApplication) burst(b burst) {
	c, value := g.newGoClient(), randomValue(b.size)
	ctx, cancel := context.WithTimeout(g.ctx, system.Patience)
	defer cancel()
	together(b.puts+b.lists, func(i int) {
		op := clientv3.OpGet("/list/", clientv3.WithPrefix())
		if i < b.puts {
			op = clientv3.OpPut(fmt.Sprint("/burst/", i), value)
		}
		_, err := c.Do(ctx, op)
		g.report("burst", i, describe(err))
	})
}

// pause waits for d, and reports whether the clients may go on.
func (r *trial) pause(d time.Duration) bool {
	select {
	case <-r.ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
