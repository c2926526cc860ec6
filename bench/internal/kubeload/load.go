// Package kubeload gives a real Kubernetes control plane the work of a busy cluster. It simulates the kubelets,
// and rolls Deployments on a fixed schedule. The load depends only on its [Config].
//
// The addresses and images in the objects are only data: no container runs, and nothing connects to a node.
package kubeload

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/testkit/testkube"
)

// RolloutPeriod is the time between two rollouts of one Deployment. There are as many Deployments as nodes.
const RolloutPeriod = 200 * time.Second

// rolloutTimeout is how long a rollout may take. A rollout normally needs a few seconds per pod.
const rolloutTimeout = time.Minute

const retryPause = 500 * time.Millisecond

// object is a JSON object.
type object = map[string]any

type metadata struct {
	Name, Namespace, UID, ResourceVersion, DeletionTimestamp string
	Generation                                               int
}

// Config describes a load.
type Config struct {
	Nodes   int
	History int  // old ReplicaSets that each Deployment keeps; 0: Kubernetes' default of ten
	Retry   bool // repeat the requests and watches that fail while the store is unavailable
}

// Load is a set of simulated nodes and of the Deployments that run on them.
type Load struct {
	retry bool
	plane *testkube.ControlPlane
	ctx   context.Context // ends at the first error, which is its cause
	fail  context.CancelCauseFunc
	group sync.WaitGroup

	nodes    map[string]node // by name
	apps     []*app
	rolledTo sync.Map // name of a Deployment -> its last generation that was rolled out completely

	wantStarted, wantFinished int64 // pods, once all rollouts are complete
	started, finished         atomic.Int64
	renewals                  atomic.Int64 // of the nodes' leases
}

// Start registers the nodes and creates the Deployments. The nodes work until ctx ends or Stop is called.
// Wait reports whether the start has succeeded.
func Start(ctx context.Context, plane *testkube.ControlPlane, c Config) *Load {
	l := &Load{retry: c.Retry, plane: plane, nodes: map[string]node{}}
	l.ctx, l.fail = context.WithCancelCause(ctx)
	for i := range c.Nodes {
		n := newNode(i)
		l.nodes[n.name] = n
		l.startNode(n, float64(i)/float64(c.Nodes))
	}
	l.group.Go(func() { l.fail(l.watchPods()) })
	l.group.Go(func() { l.fail(watch(l, "/apis/apps/v1/deployments", l.noteDeployment)) })
	for i := range c.Nodes {
		a := newApp(i)
		a.history = c.History
		if i%appsPerNamespace == 0 {
			l.createNamespace(a.namespace)
		}
		l.call("POST", "/api/v1/namespaces/"+a.namespace+"/configmaps"+a.manager(), a.configMap(), nil)
		l.call("POST", "/api/v1/namespaces/"+a.namespace+"/services"+a.manager(), a.service(), nil)
		l.apps = append(l.apps, a)
		l.wantStarted += int64(a.replicas)
		l.apply(a, "POST", "")
	}
	return l
}

// Stop ends the load, and waits for its requests.
func (l *Load) Stop() {
	l.fail(nil)
	l.group.Wait()
}

// createNamespace creates a namespace and waits for its default service account, which pods can't be created without.
func (l *Load) createNamespace(name string) {
	l.call("POST", "/api/v1/namespaces", object{"metadata": object{"name": name}}, nil)
	ctx, cancel := context.WithTimeout(l.ctx, 3*time.Minute)
	defer cancel()
	err := l.plane.Await(ctx, func() error {
		return l.plane.Call(ctx, "GET", "/api/v1/namespaces/"+name+"/serviceaccounts/default", "", nil)
	})
	if err != nil {
		l.fail(err)
	}
}

// apply sends the app's present Deployment to the API server.
func (l *Load) apply(a *app, method, suffix string) {
	var stored struct{ Metadata metadata }
	l.call(method, "/apis/apps/v1/namespaces/"+a.namespace+"/deployments"+suffix+a.manager(), a.deployment(), &stored)
	a.generation = stored.Metadata.Generation
}

// Roll rolls out new images to one Deployment after another for duration d. It then waits for the rollouts to finish,
// so that fast and slow stores do the same work. It fails if a request fails or the load falls behind schedule.
func (l *Load) Roll(d time.Duration) (rollouts int, err error) {
	begin, renewals := time.Now(), l.renewals.Load()
	interval := RolloutPeriod / time.Duration(len(l.apps))
	for due := time.Duration(0); due < d && l.sleep(due-time.Since(begin)); due += interval {
		if due >= rolloutTimeout {
			if err := l.rolledOut(l.apps[int((due-rolloutTimeout)/interval)%len(l.apps)]); err != nil {
				return rollouts, fmt.Errorf("%w after %v", err, rolloutTimeout)
			}
		}
		a := l.apps[rollouts%len(l.apps)]
		a.version++
		l.wantStarted += int64(a.replicas)
		l.wantFinished += int64(a.replicas)
		l.apply(a, "PATCH", "/"+a.name)
		rollouts++
	}
	if !l.sleep(d - time.Since(begin)) {
		return rollouts, context.Cause(l.ctx)
	}
	got, want := l.renewals.Load()-renewals, int64(d/renewalPeriod)*int64(len(l.nodes))
	if got < want*9/10 {
		return rollouts, fmt.Errorf("the nodes renewed their leases %d times, want %d", got, want)
	}
	return rollouts, l.Wait(rolloutTimeout)
}

// Wait waits until all rollouts are complete, all their new pods are ready, and all their old pods are deleted.
func (l *Load) Wait(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(l.ctx, timeout)
	defer cancel()
	err := l.plane.Await(ctx, l.complete)
	return cmp.Or(context.Cause(l.ctx), err)
}

// complete returns an error if some of the work is not done yet.
func (l *Load) complete() error {
	for _, a := range l.apps {
		if err := l.rolledOut(a); err != nil {
			return err
		}
	}
	if started, finished := l.started.Load(), l.finished.Load(); started < l.wantStarted || finished < l.wantFinished {
		return fmt.Errorf("%d of %d pods have started, and %d of %d have finished",
			started, l.wantStarted, finished, l.wantFinished)
	}
	return nil
}

// rolledOut returns an error unless the app's last rollout is complete.
func (l *Load) rolledOut(a *app) error {
	if generation, ok := l.rolledTo.Load(a.name); !ok || generation.(int) < a.generation {
		return fmt.Errorf("version %d of %s/%s is not rolled out", a.version, a.namespace, a.name)
	}
	return nil
}

type deployment struct {
	Metadata metadata
	Spec     struct{ Replicas int }
	Status   struct{ ObservedGeneration, Replicas, UpdatedReplicas, AvailableReplicas int }
}

func (l *Load) noteDeployment(d deployment, _ bool) {
	if s, n := d.Status, d.Spec.Replicas; s.Replicas == n && s.UpdatedReplicas == n && s.AvailableReplicas == n {
		l.rolledTo.Store(d.Metadata.Name, s.ObservedGeneration)
	}
}

// call sends a request, and decodes the response into out, unless out is nil. An error ends the load, so that
// all later calls return at once.
func (l *Load) call(method, path string, body object, out any) {
	send := func(method string, body object) error { return l.plane.Call(l.ctx, method, path, encode(body), out) }
	err := send(method, body)
	for end := time.Now().Add(rolloutTimeout); l.retry && temporary(err) && time.Now().Before(end) && l.sleep(retryPause); {
		// An attempt that has failed may have taken effect nevertheless.
		err = send(method, body)
		conflict := errors.Is(err, testkube.StatusError(http.StatusConflict))
		switch {
		case method == "POST" && conflict, method == "DELETE" && errors.Is(err, testkube.StatusError(http.StatusNotFound)):
			err = nil
		case method == "PUT" && conflict:
			err = send("GET", nil) // the next PUT needs the object's new version
		}
	}
	if err != nil {
		l.fail(err)
	}
}

// temporary reports whether err is a response that the API server gives while its store is unavailable.
func temporary(err error) bool {
	status, _ := errors.AsType[testkube.StatusError](err)
	return status == http.StatusTooManyRequests || status >= http.StatusInternalServerError
}

// watch calls f for each object at path and for each change. The API server ends its watches if the store has no
// leader. A load that retries then starts again with all objects.
func watch[T any](l *Load, path string, f func(object T, deleted bool)) error {
	for {
		if err := testkube.Watch(l.ctx, l.plane, path, f); !l.retry || !l.sleep(retryPause) {
			return err
		}
	}
}

// encode returns o in JSON, or "" if o is nil.
func encode(o object) string {
	if o == nil {
		return ""
	}
	text, err := json.Marshal(o)
	if err != nil {
		panic(err) // objects hold only values that JSON has
	}
	return string(text)
}

// sleep waits for the duration d, and reports whether the load still runs.
func (l *Load) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-l.ctx.Done():
	}
	return l.ctx.Err() == nil
}

func now() string { return time.Now().UTC().Format(time.RFC3339) }
