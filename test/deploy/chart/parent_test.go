//go:build deploy && linux

package chart

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// parentWith returns a copy of a parent chart in testdata, with the subchart in the given directory.
func parentWith(t *testing.T, parent, subchart string) string {
	dir := t.TempDir()
	check(t, os.CopyFS(dir, os.DirFS("testdata/"+parent)))
	check(t, os.CopyFS(dir+"/charts/sub", os.DirFS(subchart)))
	if subchart != "testdata/etcd" {
		changed := strings.Replace(read(t, dir+"/Chart.yaml"), "name: etcd,", "name: muster, alias: etcd,", 1)
		check(t, os.WriteFile(dir+"/Chart.yaml", []byte(changed), 0o644))
	}
	return dir
}

// emptyParent returns a parent chart without values and templates, in which the subchart has the alias etcd.
func emptyParent(t *testing.T, subchart string) string {
	dir := parentWith(t, "gateway", subchart)
	check(t, errors.Join(os.Remove(dir+"/values.yaml"), os.RemoveAll(dir+"/templates")))
	return dir
}

// releasedChart returns a directory with the chart of a commit.
func releasedChart(t *testing.T, commit string) string {
	dir := t.TempDir()
	archive := `git -C "$0" archive -o "$1/chart.tar" "$2:contrib/helm/muster" && tar -C "$1" -xf "$1/chart.tar"`
	if _, err := try("", "sh", "-c", archive, root, dir, commit); err != nil {
		t.Skipf("the released chart is not in this checkout: %v", err)
	}
	return dir
}

// app is a release of a parent chart. Its name is app.
type app struct {
	*release
	chart  string
	always string // a value for each installation and upgrade

	endpoints string // of client
	client    *clientv3.Client
}

func newApp(r *release, parent, subchart string) *app {
	a := &app{release: r, chart: parentWith(r.t, parent, subchart)}
	r.set, r.put = "app-etcd", a.putAsParent
	r.t.Cleanup(a.disconnect)
	return a
}

// try installs or upgrades the parent chart. The values are those of the subchart, and replace the previous ones.
func (a *app) try(values string) (string, error) {
	args := []string{"upgrade", "--install", "app", a.chart, "-n", a.namespace, serverValidates, "--reset-values"}
	for value := range strings.FieldsSeq(a.always + " " + values) {
		args = append(args, "--set", "etcd."+value)
	}
	return try("", "helm", args...)
}

func (a *app) helm(values string) {
	a.t.Helper()
	_, err := a.try(values)
	check(a.t, err)
}

// refused checks that helm refuses the values with the given reason.
func (a *app) refused(values, reason string) {
	a.t.Helper()
	out, err := a.try(values)
	if err == nil || !strings.Contains(out, reason) {
		a.t.Fatalf("%s: got error %v, want one about %q", values, err, reason)
	}
}

// config returns the endpoints and the password that the parent chart gives to its program.
func (a *app) config() (clientv3.Config, error) {
	var (
		settings struct {
			Data struct{ Endpoints, Secret string }
		}
		secret struct{ Data map[string][]byte }
	)
	path := "/api/v1/namespaces/" + a.namespace
	err := a.k.call("GET", path+"/configmaps/client", "", &settings)
	slowest := backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, MaxDelay: time.Second}
	cfg := clientv3.Config{
		Endpoints:         strings.Fields(settings.Data.Endpoints),
		DialTimeout:       5 * time.Second,
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 2 * time.Second,
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(a.k.dial),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: slowest, MinConnectTimeout: 2 * time.Second}),
		},
		Logger: zap.NewNop(),
	}
	if err == nil && settings.Data.Secret != "" {
		err = a.k.call("GET", path+"/secrets/"+settings.Data.Secret, "", &secret)
		cfg.Username, cfg.Password = "root", string(secret.Data["etcd-root-password"])
	}
	return cfg, err
}

// dial connects to a full DNS name of the cluster.
func (k *kubernetes) dial(ctx context.Context, address string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(address)
	addrs := k.lookup(host)
	if len(addrs) == 0 {
		return nil, fmt.Errorf("%s has no address", host)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addrs[rand.N(len(addrs))]+":"+port)
}

// putAsParent writes a new key with etcd's client. Like the parent's program, the client is
// replaced only when its endpoints change.
func (a *app) putAsParent() (string, error) {
	cfg, err := a.config()
	if err != nil {
		return "", err
	}
	if endpoints := fmt.Sprint(cfg.Endpoints); a.client == nil || a.endpoints != endpoints {
		a.disconnect()
		if a.client, err = clientv3.New(cfg); err != nil {
			return "", err
		}
		a.endpoints = endpoints
	}
	ctx, cancel := context.WithTimeout(a.t.Context(), 3*time.Second)
	defer cancel()
	key := fmt.Append(nil, rand.Uint64())
	_, err = a.client.Put(ctx, string(key), "")
	return base64.StdEncoding.EncodeToString(key), err
}

func (a *app) disconnect() {
	if a.client != nil {
		_ = a.client.Close()
		a.client = nil
	}
}

// awaitPut waits until the parent's client can write.
func (a *app) awaitPut() {
	a.t.Helper()
	await(a.t, func() error {
		key, err := a.put()
		if err == nil {
			a.written = append(a.written, key)
		}
		return err
	})
}

// awaitRefusalOfStrangers reads from the pod with the given DNS name without a password, until the
// read is refused for that reason. No read may succeed.
func (a *app) awaitRefusalOfStrangers(pod string) {
	a.t.Helper()
	cfg, err := a.config()
	check(a.t, err)
	cfg.Endpoints, cfg.Username, cfg.Password = []string{pod + "." + a.namespace + ".svc.cluster.local:2379"}, "", ""
	cfg.DialTimeout = 0
	stranger, err := clientv3.New(cfg)
	check(a.t, err)
	defer stranger.Close()
	await(a.t, func() error {
		ctx, cancel := context.WithTimeout(a.t.Context(), 5*time.Second)
		defer cancel()
		_, err := stranger.Get(ctx, "key", clientv3.WithSerializable())
		if err == nil {
			a.t.Fatal("a client without a password can read")
		} else if errors.Is(err, rpctypes.ErrUserEmpty) {
			return nil
		}
		return err
	})
}

// compactingPods returns the number of pods that have reported that they compact by default.
func (r *release) compactingPods() (n int) {
	for _, c := range r.pods() {
		if strings.Contains(c.process.Output(), "so it compacts its history") {
			n++
		}
	}
	return n
}

func subchartOfAGateway(t *testing.T, r *release) {
	const auth = "config.bcrypt-cost=4 auth.rbac.create=true "
	a := newApp(r, "gateway", chartDir)
	a.helm(auth + "mode=bitnami auth.rbac.rootPassword=p")
	a.awaitRefusalOfStrangers("app-etcd-0.app-etcd-headless")
	r.client.Transport = asRoot{}
	r.settle(3, 3)
	r.change(4, 3, func() { a.helm(auth + "replicaCount=4") }) // the Secret keeps the password
	r.change(3, 3, func() { a.helm(auth + "image.tag=next") })
	r.change(3, 3, func() { r.wipe("app-etcd-0") })
	a.awaitRefusalOfStrangers("app-etcd-0.app-etcd-headless")
	a.refused(auth+"auth.rbac.rootPassword=other", "muster user passwd root")
	if users := r.muster("user", "list"); !strings.Contains(users, "root") {
		t.Errorf("a command in the pod lists the users %q", users)
	}
}

func subchartOfADatabase(_ *testing.T, r *release) {
	a := newApp(r, "database", chartDir)
	a.refused("mode=bitnami", "etcd."+open)
	a.always = open
	a.helm("mode=bitnami replicaCount=1")
	r.settle(1, 1)
	r.change(3, 3, func() { a.helm("") })
	r.change(3, 3, func() { a.helm("image.tag=next") })
	r.change(3, 3, func() { r.wipe("app-etcd-1") })
}

func releasedSubchart(t *testing.T, r *release) {
	released := releasedChart(t, "cba57176")
	a := &app{release: r}
	use := func(subchart string) { a.chart = emptyParent(t, subchart) }
	r.set = "app-muster"
	use(released)
	a.helm("replicas=1")
	r.settle(1, 1)
	r.awaitRecord()
	check(t, r.call(r.pods()["app-muster-0"].ip, "POST", "/v3/kv/put", `{"key": "a2V5"}`, nil))
	r.written = []string{"a2V5"}

	use(chartDir)
	a.helm("replicas=1 " + open)
	r.settle(1, 1)

	// Bitnami's values change no name, and a new member keeps the history too.
	r.kubectl("create secret generic own --from-literal=password=p")
	a.helm("replicaCount=3 config.bcrypt-cost=4 auth.rbac.existingSecret=own auth.rbac.existingSecretPasswordKey=password")
	r.client.Transport = asRoot{}
	r.settle(3, 3)
	if n := r.compactingPods(); n > 0 {
		t.Errorf("%d pods compact the history of the earlier release", n)
	}
}
