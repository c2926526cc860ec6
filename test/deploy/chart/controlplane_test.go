//go:build deploy && linux

package chart

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const (
	// gateway is the address of the bridge between the pods. The API server and DNS listen there.
	gateway = "10.99.0.1"
	apiHost = "kubernetes.default.svc"
	apiURL  = "https://127.0.0.1:6443"
)

// kubernetes is a control plane with six nodes in three zones.
type kubernetes struct {
	t      *testing.T
	dir    string
	ca     string // certificate of the API server's authority, in PEM
	client *http.Client
	group  sync.WaitGroup

	lastAddr   atomic.Int32
	containers sync.Map // UID of a pod -> *container
	slices     sync.Map // UID of an EndpointSlice -> endpointSlice
	broken     sync.Map // has NAMESPACE/NAME of the pods that must not start
}

type metadata struct {
	Name, Namespace, UID, DeletionTimestamp string
	Generation                              int
	Labels                                  map[string]string
}

func startKubernetes(t *testing.T) *kubernetes {
	if workDir == "" {
		t.Skip("-update only writes files")
	}
	run(t, "", "sh", "-ec", "ip link set lo up; ip link add pods address 02:00:00:00:00:01 type bridge; ip addr add "+gateway+"/16 dev pods; ip link set pods up")
	t.Cleanup(func() { run(t, "", "ip", "link", "del", "pods") })
	ca := testcert.New(t, "kubernetes")
	own := ca.Issue(apiHost, -time.Hour, 24*time.Hour)
	k := &kubernetes{t: t, dir: t.TempDir(), ca: read(t, ca.File)}
	k.client = &http.Client{Transport: &http.Transport{TLSClientConfig: trusting(k.ca), ForceAttemptHTTP2: true}}
	config := os.Getenv("KUBECONFIG")
	check(t, os.WriteFile(k.dir+"/tokens", []byte("admin,admin,admin,system:masters\n"), 0o600))
	check(t, os.WriteFile(config, fmt.Appendf(nil, `apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: test, user: {token: admin}}]`, apiURL, ca.File), 0o600))

	k.start(workDir+"/bin/muster", "serve", "--single", "--data-dir="+k.dir+"/store")
	k.start("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--advertise-address="+gateway,
		"--tls-cert-file="+own.Cert, "--tls-private-key-file="+own.Key, "--token-auth-file="+k.dir+"/tokens",
		"--service-account-issuer=https://"+apiHost, "--service-account-key-file="+own.Cert, "--service-account-signing-key-file="+own.Key,
		"--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/16", "--disable-admission-plugins=TaintNodesByCondition")
	await(t, func() error { return k.call("GET", "/readyz", "", nil) })
	common := []string{"--kubeconfig=" + config, "--leader-elect=false", "--secure-port=0"}
	k.start("kube-scheduler", common...)
	k.start("kube-controller-manager", append(common, "--flex-volume-plugin-dir="+k.dir+"/plugins", "--pvclaimbinder-sync-period=3s",
		"--controllers=statefulset,endpointslice,disruption,garbagecollector,serviceaccount,persistentvolume-binder,pvc-protection")...)
	k.createInfrastructure()
	t.Cleanup(k.group.Wait)
	k.startDNS()
	k.startKubelet()
	return k
}

func trusting(ca string) *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(ca))
	return &tls.Config{RootCAs: roots}
}

func (k *kubernetes) start(program string, args ...string) {
	p := &testproc.Process{Log: filepath.Join(k.dir, filepath.Base(program)+".log")}
	check(k.t, p.Start(program, args...))
	k.t.Cleanup(func() {
		if err := p.Alive(); err != nil {
			k.t.Error(err)
		}
		p.Kill()
	})
}

// createInfrastructure creates nodes, volumes, and definitions of custom resources that
// accept any content. The name of a node is its zone and a digit.
func (k *kubernetes) createInfrastructure() {
	create := func(path, format string, args ...any) {
		check(k.t, k.call("POST", path, fmt.Sprintf(format, args...), nil))
	}
	for _, name := range strings.Fields("a1 a2 b1 b2 c1 c2") {
		create("/api/v1/nodes", `{"metadata": {"name": %[1]q, "labels": {"kubernetes.io/hostname": %[1]q, "topology.kubernetes.io/zone": %q}},
			"status": {"capacity": {"cpu": "64", "memory": "256Gi", "pods": "100"}}}`, name, name[:1])
	}
	for i := range 80 {
		create("/api/v1/persistentvolumes", `{"metadata": {"name": "volume-%d"},
			"spec": {"capacity": {"storage": "8Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}}`, i)
	}
	for group, kinds := range map[string]string{"cert-manager.io": "Certificate Issuer", "monitoring.coreos.com": "PodMonitor ServiceMonitor PrometheusRule"} {
		for kind := range strings.FieldsSeq(kinds) {
			create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `{"metadata": {"name": "%[1]s.%[2]s"},
				"spec": {"group": %[2]q, "scope": "Namespaced", "names": {"plural": %[1]q, "kind": %[3]q}, "versions": [{"name": "v1", "served": true, "storage": true,
				"schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}`, strings.ToLower(kind)+"s", group, kind)
		}
	}
	await(k.t, func() error { // the API server needs a moment to serve new kinds
		_, err := try("", "kubectl", "get", "certificates,issuers,podmonitors,servicemonitors,prometheusrules")
		return err
	})
}

// open sends a request to the API server as an administrator, and returns the response's body.
func (k *kubernetes) open(method, path, body string) (io.ReadCloser, error) {
	header := http.Header{"Authorization": {"Bearer admin"}, "Content-Type": {"application/json"}}
	if method == "PATCH" {
		header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	return request(k.t.Context(), k.client, method, apiURL+path, body, header)
}

// call is like open, but decodes the response into out, unless out is nil.
func (k *kubernetes) call(method, path, body string, out any) error {
	resp, err := k.open(method, path, body)
	if err != nil {
		return err
	}
	return decode(resp, out)
}

// watch calls f for each object at path and for each change, until the test ends.
func watch[T any](k *kubernetes, path string, f func(object T, deleted bool)) {
	var body io.ReadCloser
	await(k.t, func() (err error) { // the API server refuses watches until its cache is filled
		body, err = k.open("GET", path+"?watch=1", "")
		return err
	})
	k.group.Go(func() {
		defer body.Close()
		for events := json.NewDecoder(body); ; {
			var e struct {
				Type   string
				Object T
			}
			if err := events.Decode(&e); err != nil {
				if k.t.Context().Err() == nil {
					k.t.Errorf("watch %s: %v", path, err)
				}
				return
			}
			f(e.Object, e.Type == "DELETED")
		}
	})
}

// request returns the body of a successful response, or an error.
func request(ctx context.Context, c *http.Client, method, url, body string, header http.Header) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	resp, err := c.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= 300 {
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return nil, fmt.Errorf("%s %s: %s: %s", method, url, resp.Status, text)
	}
	return resp.Body, nil
}

// decode reads JSON from body into out, unless out is nil, and closes body.
func decode(body io.ReadCloser, out any) error {
	defer body.Close()
	b, err := io.ReadAll(body)
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(b, out)
}
