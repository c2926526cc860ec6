//go:build deploy && linux

package chart

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/testkube"
)

// release is an installation in a namespace of its own.
type release struct {
	t         *testing.T
	k         *kubernetes
	namespace string
	set       string                 // the name of muster's StatefulSet
	put       func() (string, error) // writes a new key, and returns it in base64
	scheme    string
	client    *http.Client
	id        cluster.ClusterID // the first that was seen; it must not change
	written   []string          // keys whose puts were acknowledged
}

func (k *kubernetes) newRelease(t *testing.T, namespace string) *release {
	r := &release{t: t, k: k, namespace: namespace, set: "muster", scheme: "http", client: &http.Client{Timeout: 10 * time.Second}}
	r.put = r.putThroughService
	check(t, k.call("POST", "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}}`, namespace), nil))
	t.Cleanup(func() {
		_ = k.call("DELETE", r.statefulSet(), "", nil) // frees the CPU for other scenarios
		if t.Failed() {
			out, _ := try("", "kubectl", "-n", namespace, "get", "pods,pvc", "-o", "wide")
			t.Log(out)
			for _, c := range r.containers() {
				t.Logf("%s at %s:\n%s", c.Metadata.Name, c.ip, c.process.LastLines(25))
			}
		}
	})
	return r
}

func (r *release) statefulSet() string {
	return "/apis/apps/v1/namespaces/" + r.namespace + "/statefulsets/" + r.set
}

// serverValidates is a flag of helm. Without it, helm parses the OpenAPI schemas for each object, only to learn that
// the API server validates the object itself.
const serverValidates = "--disable-openapi-validation"

// open is the value that admits clients without credentials. Most scenarios use it, so that their client is simple.
const open = "config.allow-unauthenticated=true"

// helm installs or upgrades the chart, with the given values in addition to the previous ones.
func (r *release) helm(values string) {
	r.t.Helper()
	run(r.t, "", "helm", "upgrade", "--install", "muster", chartDir, "-n", r.namespace, serverValidates,
		"--reset-then-reuse-values", "--set", values)
}

// kubectl runs kubectl with arguments that are separated by spaces.
func (r *release) kubectl(args string) string {
	r.t.Helper()
	return run(r.t, "", "kubectl", strings.Fields("-n "+r.namespace+" "+args)...)
}

// containers returns the containers of all present and past pods, oldest first.
func (r *release) containers() (all []*container) {
	for _, v := range r.k.containers.Range {
		if c := v.(*container); c.Metadata.Namespace == r.namespace {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b *container) int { return int(a.id - b.id) })
	return all
}

// pods returns the containers of the present pods of muster's StatefulSet by name.
func (r *release) pods() map[string]*container {
	pods := map[string]*container{}
	for _, c := range r.containers() {
		if c.exists.Err() == nil && c.Metadata.Labels["app.kubernetes.io/name"] == "muster" {
			pods[c.Metadata.Name] = c
		}
	}
	return pods
}

// crash kills the named pods. The StatefulSet replaces them.
func (r *release) crash(names ...string) {
	r.t.Helper()
	r.deletePods("kubectl -n "+r.namespace+" delete pod --force "+strings.Join(names, " "), names...)
}

// deletePods runs a kubectl command that deletes the named pods, and waits until they are gone.
// It does not let kubectl wait: if the StatefulSet replaces a pod just as kubectl begins to watch it,
// kubectl waits for the deletion of the new pod.
func (r *release) deletePods(command string, names ...string) {
	r.t.Helper()
	old := r.pods()
	run(r.t, command+" --wait=false", "sh")
	await(r.t, func() error {
		for _, name := range names {
			if old[name].exists.Err() == nil {
				return fmt.Errorf("pod %s still exists", name)
			}
		}
		return nil
	})
}

// wipe kills the named pods and deletes their volumes.
func (r *release) wipe(names ...string) {
	r.kubectl("delete pvc --wait=false data-" + strings.Join(names, " data-"))
	r.crash(names...)
}

// call sends a request to the client port at the given address.
func (r *release) call(ip, method, path, body string, out any) error {
	resp, err := testkube.Request(r.t.Context(), r.client, method, r.scheme+"://"+ip+":2379"+path, body, nil)
	if err != nil {
		return err
	}
	return testkube.Decode(resp, out)
}

// settle waits until the StatefulSet has the given number of pods, all current and ready, and
// exactly these pods are the members. It checks that each has all acknowledged writes, and
// returns the status of one.
func (r *release) settle(members, voters int) (st cluster.Status) {
	r.t.Helper()
	start := time.Now()
	await(r.t, func() error {
		var set struct {
			Metadata metadata
			Status   struct{ ObservedGeneration, Replicas, ReadyReplicas, UpdatedReplicas int }
		}
		err := r.k.call("GET", r.statefulSet(), "", &set)
		s, pods := set.Status, r.pods()
		if err != nil || s.ObservedGeneration != set.Metadata.Generation || s.Replicas != members || s.ReadyReplicas != members || s.UpdatedReplicas != members || len(pods) != members {
			return errors.Join(err, fmt.Errorf("the StatefulSet has status %+v, want %d pods", s, members))
		}
		for _, c := range pods {
			if st, err = r.checkMember(c, members, voters); err != nil {
				return fmt.Errorf("%s: %w", c.Metadata.Name, err)
			}
		}
		return nil
	})
	r.t.Logf("%d members and %d voters after %.1f s", members, voters, time.Since(start).Seconds())
	return st
}

func (r *release) checkMember(c *container, members, voters int) (st cluster.Status, err error) {
	if err := errors.Join(c.wanted.Err(), r.call(c.ip, "GET", "/v1/status", "", &st)); err != nil {
		return st, err
	}
	if r.id.IsZero() {
		r.id = st.ClusterID
	}
	for _, m := range st.Members {
		if m.Role == cluster.Voter && m.Connected {
			voters--
		}
	}
	if st.ClusterID != r.id || st.Leader == 0 || st.Joint || len(st.Members) != members || voters != 0 {
		return st, fmt.Errorf("unexpected status for cluster %s: %+v", r.id, st)
	}
	var all struct{ KVs []struct{ Key string } }
	if err := r.call(c.ip, "POST", "/v3/kv/range", `{"key": "AA==", "range_end": "AA=="}`, &all); err != nil {
		return st, err
	}
	stored := map[string]bool{}
	for _, kv := range all.KVs {
		stored[kv.Key] = true
	}
	for _, key := range r.written {
		if !stored[key] {
			r.t.Fatalf("%s has lost the key %s", c.Metadata.Name, key)
		}
	}
	return st, nil
}

// putThroughService writes a new key through a pod of the Service, and returns the key in base64.
func (r *release) putThroughService() (string, error) {
	addrs := r.k.lookup("muster." + r.namespace + ".svc.cluster.local")
	if len(addrs) == 0 {
		return "", errors.New("the Service has no ready pod")
	}
	key := base64.StdEncoding.EncodeToString(fmt.Append(nil, rand.Uint64()))
	return key, r.call(addrs[rand.N(len(addrs))], "POST", "/v3/kv/put", fmt.Sprintf(`{"key": %q}`, key), nil)
}

// change calls f and waits for the given numbers of members and voters, while a client writes.
// A put may fail if its member stops, but the cluster must stay available.
func (r *release) change(members, voters int, f func()) cluster.Status {
	r.t.Helper()
	pause := r.writeDuring(func() {
		f()
		r.settle(members, voters)
	})
	if pause > 2*r.client.Timeout {
		r.t.Error("the cluster was unavailable")
	}
	return r.settle(members, voters)
}

// writeDuring calls f while a client writes. It returns the longest time without a successful put.
func (r *release) writeDuring(f func()) time.Duration {
	r.t.Helper()
	var (
		group   sync.WaitGroup
		written []string
		errs    []error
		pause   time.Duration
	)
	ctx, cancel := context.WithCancel(r.t.Context())
	defer cancel()
	group.Go(func() {
		for last := time.Now(); sleep(ctx, 200*time.Millisecond); {
			key, err := r.put()
			if pause = max(pause, time.Since(last)); err != nil {
				errs = append(errs, err)
			} else {
				written, last = append(written, key), time.Now()
			}
		}
	})
	f()
	cancel()
	group.Wait()
	r.t.Logf("%d puts succeeded and %d failed %v; the longest pause was %.2f s", len(written), len(errs), errs[:min(1, len(errs))], pause.Seconds())
	if len(written) == 0 {
		r.t.Error("no put has succeeded")
	}
	r.written = append(r.written, written...)
	return pause
}
