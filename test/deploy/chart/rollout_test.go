//go:build deploy && linux

package chart

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/testkube"
)

// breakPod kills a pod, and keeps it from returning until the returned function is called.
func (r *release) breakPod(name string) (repair func()) {
	r.k.broken.Store(r.namespace+"/"+name, true)
	r.crash(name)
	return func() { r.k.broken.Delete(r.namespace + "/" + name) }
}

// refused checks that helm refuses an upgrade with the given reason. It returns the commands
// that the message suggests.
func (r *release) refused(values, reason string) []string {
	r.t.Helper()
	out, err := try("", "helm", "upgrade", "muster", chartDir, "-n", r.namespace, "--reuse-values", "--set", values)
	if err == nil || !strings.Contains(out, reason) {
		r.t.Fatalf("%s: got error %v, want one about %q", values, err, reason)
	}
	return regexp.MustCompile(`kubectl .*`).FindAllString(out, -1)
}

// apply renders the chart with the given values, and applies it with kubectl.
func (r *release) apply(values string) {
	r.t.Helper()
	run(r.t, run(r.t, "", "helm", "template", "muster", chartDir, "-n", r.namespace, "--set", open+","+values), "kubectl", "apply", "-f", "-")
}

func unsafeUpgrades(t *testing.T, r *release) {
	dir := t.TempDir()
	const released = "1e92715:contrib/helm/muster"
	if _, err := try("", "git", "-C", root, "archive", "-o", dir+"/chart.tgz", "--prefix=muster/", released); err != nil {
		t.Skipf("the released chart is not in this checkout: %v", err)
	}
	run(t, "", "helm", "install", "muster", dir+"/chart.tgz", "-n", r.namespace)
	r.settle(3, 3)
	r.refused(open+",image.tag=next,replicas=1", "Change only replicas first")
	r.pods()["muster-0"].report("Running", false)
	advice := r.refused(open+",image.tag=next", "not ready: muster-0.")

	// Follow the advice for an upgrade that repairs the pod.
	run(t, advice[0], "sh")
	r.helm(open + ",image.tag=next")
	r.deletePods(advice[1], "muster-0")
	r.kubectl("wait statefulset/muster --for=jsonpath={.status.readyReplicas}=3 --timeout=3m")
	if n := len(r.containers()); n != 4 {
		t.Errorf("%d pods were started, want 4: only the deleted pod may restart", n)
	}
	r.change(3, 3, func() { run(t, advice[2], "sh") })

	// An upgrade that restarts nothing is allowed, and so is one that begins with the broken pod.
	r.pods()["muster-0"].report("Running", false)
	r.helm("networkPolicy.enabled=false")
	r.pods()["muster-0"].report("Running", true)
	r.change(3, 3, func() {
		old := r.pods()["muster-2"]
		r.helm("nodeSelector.no=node")
		<-old.exists.Done()
		run(t, "", "helm", "upgrade", "muster", chartDir, "-n", r.namespace, "--set", open+",image.tag=next")
	})
}

func rolloutsWithoutHelm(t *testing.T, r *release) {
	r.apply("replicas=3")
	r.settle(3, 3)
	r.muster("transfer", "muster-1")
	repair := r.breakPod("muster-0")
	r.change(3, 3, func() {
		needed := r.pods()["muster-2"]
		r.kubectl("rollout restart statefulset muster")
		await(t, func() error {
			if !strings.Contains(needed.process.Output(), "no quorum without this one") {
				return fmt.Errorf("muster-2 does not wait:\n%s", needed.process.LastLines(5))
			}
			_, err := r.put()
			return err
		})
		check(t, needed.process.Alive())
		repair()
	})

	// A stopping pod waits if the quorum needs it. When all pods are deleted at once, they must all stop nevertheless.
	r.deletePods("kubectl -n "+r.namespace+" delete pod --all", "muster-0", "muster-1", "muster-2")
	r.settle(3, 3)

	// Pod 0 restarts only after the other members are removed.
	r.apply("replicas=1,image.tag=next")
	r.settle(1, 1)
}

// asRoot is a transport that logs in as root before each request to the etcd API.
type asRoot struct{}

func (asRoot) RoundTrip(req *http.Request) (*http.Response, error) {
	if strings.HasPrefix(req.URL.Path, "/v3/") {
		url := "http://" + req.URL.Host + "/v3/auth/authenticate"
		body, err := testkube.Request(req.Context(), http.DefaultClient, "POST", url, `{"name": "root", "password": "p"}`, nil)
		if err != nil {
			return nil, err
		}
		var login struct{ Token string }
		if err := testkube.Decode(body, &login); err != nil {
			return nil, err
		}
		req = req.Clone(req.Context())
		req.Header.Set("Authorization", login.Token)
	}
	return http.DefaultTransport.RoundTrip(req)
}

// With authentication, the join token lets pods join and rejoin without an approval.
func shiftedOrdinals(t *testing.T, r *release) {
	r.helm(open + ",replicas=0,config.bcrypt-cost=4")
	r.kubectl(`patch statefulset muster -p {"spec":{"replicas":3,"ordinals":{"start":5}}}`)
	r.settle(3, 3)
	ip := r.pods()["muster-5"].ip
	check(t, r.call(ip, "POST", "/v3/auth/user/add", `{"name": "root", "password": "p"}`, nil))
	check(t, r.call(ip, "POST", "/v3/auth/user/grant", `{"user": "root", "role": "root"}`, nil))
	check(t, r.call(ip, "POST", "/v3/auth/enable", "{}", nil))
	r.client.Transport = asRoot{}
	r.change(3, 3, func() {
		old := r.pods()["muster-5"]
		r.kubectl(`patch statefulset muster -p {"spec":{"ordinals":{"start":6}}}`)
		<-old.wanted.Done()
	})
	r.change(3, 3, func() { r.wipe("muster-7") })
	r.change(5, 5, func() { r.scale(5) })
}
