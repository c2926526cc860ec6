package comparison

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testkube"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

const (
	configMaps = "/api/v1/namespaces/default/configmaps"
	secrets    = "/api/v1/namespaces/default/secrets"
	kubeLeases = "/apis/coordination.k8s.io/v1/namespaces/default/leases"

	watchCaches     = 60 // about as many as kube-apiserver has kinds of objects
	restartedCaches = "kubernetes: restarted watch caches"
)

func findKubernetes() error {
	_, err := exec.LookPath("kube-apiserver")
	return err
}

// apiServer is a kube-apiserver and its clients.
type apiServer struct {
	*trial
	plane *testkube.ControlPlane
}

// startKubernetes starts kube-apiserver. Its workers watch objects, and update leases as the leaders of elections do.
func startKubernetes(r *trial) burster {
	dir := r.t.TempDir()
	_, port, err := net.SplitHostPort(loopback.Addrs(r.t, 1)[0])
	r.must(err)
	config := testkube.Config{
		Dir:           dir,
		Kubeconfig:    filepath.Join(dir, "kubeconfig"),
		Port:          port,
		OnlyAPIServer: true,
		// The reconciler refuses a loopback address. A reserved port can only be bound with SO_REUSEADDR.
		APIServer: []string{"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--permit-address-sharing"},
	}
	for _, e := range r.endpoints {
		config.Store = append(config.Store, "http://"+e)
	}
	ctx, cancel := context.WithTimeout(r.ctx, 3*system.Patience)
	defer cancel()
	k := apiServer{trial: r}
	k.plane, err = testkube.Start(ctx, config)
	r.must(err)
	r.t.Cleanup(func() { r.must(k.plane.Stop()) })
	for i := range workers {
		for _, path := range []string{configMaps, kubeLeases} {
			eventually.NoError(r.t, "kube-apiserver creates an object", func() error {
				err := k.plane.Call(ctx, "POST", path, fmt.Sprintf(`{"metadata":{"name":"w%d"}}`, i), nil)
				if strings.Contains(describe(err), "AlreadyExists") {
					return nil
				}
				return err
			})
		}
		r.clients.Go(func() { k.sendRequests(i) })
		r.clients.Go(func() { k.watch(i) })
	}
	r.totals = append(r.totals, k.totals)
	return k.burst
}

func (k apiServer) report(kind string, i int, failure string) {
	k.trial.report(activity{kubernetes, fmt.Sprint(kind, " ", i)}, failure)
}

// call sends a request, and returns the text of its error without the URL.
func (k apiServer) call(ctx context.Context, method, path, body string) string {
	text := describe(k.plane.Call(ctx, method, path, body, nil))
	if _, rest, ok := strings.Cut(text, path+": "); ok {
		return rest
	}
	return text
}

func (k apiServer) sendRequests(i int) {
	for n := i; k.pause(pace); n++ {
		request := [][3]string{
			{"PATCH", fmt.Sprint(configMaps, "/w", i), fmt.Sprintf(`{"data":{"n":"%d"}}`, n)},
			{"GET", fmt.Sprint(configMaps, "/w", i)},
			{"PATCH", fmt.Sprint(kubeLeases, "/w", i), fmt.Sprintf(`{"spec":{"leaseTransitions":%d}}`, n)},
			{"GET", configMaps},
		}[n%4]
		ctx, cancel := context.WithTimeout(k.ctx, requestTimeout)
		k.report("request", i, k.call(ctx, request[0], request[1], request[2]))
		cancel()
	}
}

func (k apiServer) watch(i int) {
	for k.pause(pace) {
		k.report("watch", i, cmp.Or(describe(k.follow(i)), "closed"))
	}
}

// follow reports the events of one watch until it ends.
func (k apiServer) follow(i int) error {
	body, err := k.plane.Open(k.ctx, "GET", configMaps+"?watch=1&resourceVersion=0", "")
	if err != nil {
		return err
	}
	defer body.Close()
	for events := json.NewDecoder(body); events.Decode(new(struct{})) == nil; {
		k.report("watch", i, "")
	}
	return nil
}

// burst creates objects and lists others. It leaves the large values to the other clients, because they would cost
// kube-apiserver much CPU time. Nobody watches the new objects, because kube-apiserver ends a watch that falls behind.
func (k apiServer) burst(b burst) {
	ctx, cancel := context.WithTimeout(k.ctx, system.Patience)
	defer cancel()
	together(b.puts+b.lists, func(i int) {
		if i < b.puts {
			k.report("burst", i, k.call(ctx, "POST", secrets, `{"metadata":{"generateName":"burst-"}}`))
		} else {
			k.report("burst", i, k.call(ctx, "GET", kubeLeases, ""))
		}
	})
}

// totals returns what kube-apiserver has counted since its start.
func (k apiServer) totals() map[string]int {
	totals := map[string]int{}
	body, err := k.plane.Open(k.ctx, "GET", "/metrics", "")
	k.must(err)
	defer body.Close()
	lines := bufio.NewScanner(body)
	for lines.Scan() {
		line := lines.Text()
		n, _ := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64) // fails only for a comment
		switch series(line).name() {
		case "etcd_requests_total":
			totals[extraCalls] -= int(n)
		case "apiserver_watch_cache_initializations_total": // a cache that has lost its watch ends those of its clients
			totals[restartedCaches] += int(n)
		}
	}
	k.must(lines.Err())
	return totals
}
