package advice

import (
	"context"
	"crypto/tls"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// certificateAdvice is the advice about client certificates and the rotation of their authority.
var certificateAdvice = []adviceCase{
	{"ClientCertificateExpiring", "n1", func(w *world) { withApp(w, "--ttl=4m", false); time.Sleep(181 * time.Second) }, steps{
		"muster cert renew": func(w *world) { w.renew("app") },
		"muster cert client": func(w *world) {
			w.app.stop()
			w.run("n1", "cert client app --dir "+w.root)
			w.app = w.startApp("app", false, "n1")
		},
	}},
	{"RenewalUnused", "n1", func(w *world) {
		withApp(w, "--ttl=4m", true)
		time.Sleep(2 * time.Minute)
		w.renew("app")
		time.Sleep(65 * time.Second)
	}, steps{"restart it": restartApp}},
	{"RotationAwaitsRenewals", "n1", func(w *world) { withApp(w, "", false); w.run("n1", "cert rotate") }, steps{
		"muster cert renew": func(w *world) { w.renew("app"); w.follow("n1", "muster cert retire") },
	}},
	{"RotationAwaitsClient", "n1", func(w *world) {
		withApp(w, "", true)
		w.run("n1", "cert rotate")
		w.renew("app")
		w.refuses("cert retire", `"app" at `)
	}, steps{"restart it": func(w *world) { restartApp(w); w.follow("n1", "muster cert retire") }}},
	{"RotationAwaitsRetire", "n1", func(w *world) { withToken("n1")(w); w.run("n1", "cert rotate") }, steps{"muster cert retire": nil}},
}

// withApp founds a cluster of one member, and starts w.app with a new certificate.
func withApp(w *world, flags string, readsOnce bool) {
	withToken("n1")(w)
	w.run("n1", "cert client app --dir "+w.root+" "+flags)
	w.app = w.startApp("app", readsOnce, "n1")
}

func restartApp(w *world) {
	w.app.stop()
	w.app = w.startApp("app", true, "n1")
}

func (w *world) renew(user string) { w.run("n1", "cert renew "+user+" --dir "+w.root) }

// refuses runs a command that must fail with an error that contains want, and returns the error's text.
func (w *world) refuses(command, want string) string {
	w.t.Helper()
	_, err := w.try("n1", command)
	if err == nil || !strings.Contains(err.Error(), want) {
		w.t.Fatalf("muster %s: got the error %v, want %q", command, err, want)
	}
	return err.Error()
}

func (w *world) shows(code string) bool {
	return slices.ContainsFunc(w.why("n1"), func(r event.Reason) bool { return r.Code == code })
}

// application uses etcd's Go client as kube-apiserver does. It keeps writing a key, which it also watches.
type application struct {
	stop            func()
	written, failed atomic.Int64
	watched         atomic.Int64 // the key's version in the last event
}

// startApp starts an application with the files of a user. etcd's client reads the authority once, and the certificate
// for each connection. With readsOnce, it reads the certificate only once too.
func (w *world) startApp(user string, readsOnce bool, hosts string) *application {
	base := filepath.Join(w.root, user)
	config, err := transport.TLSInfo{CertFile: base + ".crt", KeyFile: base + ".key", TrustedCAFile: base + "-ca.crt"}.ClientConfig()
	w.check(err)
	if readsOnce {
		pair, err := tls.LoadX509KeyPair(base+".crt", base+".key")
		w.check(err)
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	var endpoints []string
	for name := range strings.FieldsSeq(hosts) {
		endpoints = append(endpoints, "https://"+name+":2379")
	}
	dial := w.net.Node(servertest.ClientHost).Dial
	c, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, TLS: config, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	})
	w.check(err)
	ctx, cancel := context.WithCancel(w.t.Context())
	var group sync.WaitGroup
	a := &application{stop: func() { cancel(); c.Close(); group.Wait() }}
	w.t.Cleanup(a.stop)
	events := c.Watch(ctx, user)
	group.Go(func() {
		for resp := range events {
			for _, e := range resp.Events {
				if last := a.watched.Swap(e.Kv.Version); last != 0 && e.Kv.Version != last+1 {
					w.t.Errorf("%s has seen version %d after %d", user, e.Kv.Version, last)
				}
			}
		}
	})
	group.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			if _, err := c.Put(ctx, user, ""); err == nil {
				a.written.Add(1)
			} else {
				a.failed.Add(1)
			}
			cancel()
		}
	})
	w.goesOn(a)
	return a
}

// goesOn waits until an application has written and watched further changes.
func (w *world) goesOn(a *application) {
	w.t.Helper()
	written, watched := a.written.Load(), a.watched.Load()
	w.until("the application goes on", func() bool { return a.written.Load() > written+3 && a.watched.Load() > watched+3 })
}

func TestRunningClientsOutlastRotations(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		withToken(three)(w)
		w.run("n1", "cert client app --dir "+w.root)
		app := w.startApp("app", false, three)
		for range 3 {
			w.run("n1", "cert rotate")
			w.refuses("cert retire", `"app" (`)
			w.renew("app")
			w.run("n2", "cert retire")
			time.Sleep(3 * time.Second)
			w.goesOn(app)
		}
		if n := app.failed.Load(); n > 0 || w.shows("rotation_pending") {
			t.Errorf("%d writes have failed; the reasons are %v", n, w.why("n1"))
		}
		w.start(three)
		w.goesOn(app)

		// After a theft, a client that trusts an earlier authority must not go on.
		w.renew("app")
		w.run("n1", "cert retire --force")
		w.start(three)
		written := app.written.Load()
		w.startApp("app", false, three)
		if time.Sleep(10 * time.Second); app.written.Load() > written+1 {
			t.Error("a client with the first authority still accepts the members")
		}
	})
}

func TestRetireLocksNoClientOut(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		withToken(three)(w)
		for _, user := range []string{"once", "again"} {
			w.run("n1", "cert client "+user+" --dir "+w.root)
		}
		once, again := w.startApp("once", true, "n3"), w.startApp("again", false, "n2")
		w.run("n1", "cert rotate")
		w.renew("once")
		w.renew("again")
		if text := w.refuses("cert retire", `"once" at `); strings.Contains(text, `"again"`) {
			t.Errorf("a client that has loaded its renewal is named: %s", text)
		}
		w.goesOn(once)
		if n := once.failed.Load() + again.failed.Load(); n > 0 {
			t.Errorf("the check has failed %d writes", n)
		}

		again.stop()
		w.stop("n3")
		time.Sleep(5 * time.Second)
		w.refuses("cert retire", "n3 is down")
		w.join("n3")
		w.refuses("cert retire", "n3 has just started")
		time.Sleep(150 * time.Second)
		w.refuses("cert retire", `"once" at `)

		w.stop("n3")
		w.retry("n1", "cert retire --force")
		w.join("n3")
		written := once.written.Load()
		if time.Sleep(20 * time.Second); once.written.Load() > written {
			t.Error("a certificate of the old authority still works")
		}
	})
}

// A client that renews its files in time must cause no alert, although its connection is older than the renewal.
func TestRenewedCertificateExpiresUnnoticed(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		withApp(w, "--ttl=90s", false)
		warnings := 0
		for i := 1; i <= 50; i++ {
			if time.Sleep(2 * time.Second); i%15 == 0 {
				w.renew("app")
			}
			if w.shows("client_certificate_expiring") {
				warnings++
			}
		}
		if w.goesOn(w.app); warnings > 1 || w.app.failed.Load() > 0 { // the client is asked to reconnect within a second
			t.Errorf("%d warnings, %d failed writes", warnings, w.app.failed.Load())
		}
	})
}

func TestRecoverySaysThatRevocationsMayBeUndone(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	for _, command := range []string{"quorum", "force-new"} {
		inWorld(t, func(w *world) {
			withToken(three)(w)
			w.awaitVoters(three)
			w.stop(three)
			w.checkSays(w.run("n1", "recover "+command+" --yes --data-dir "+w.path("n1")), "Revocations that the survivor has missed are undone")
		})
	}
}
