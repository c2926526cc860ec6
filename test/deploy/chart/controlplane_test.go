//go:build deploy && linux

package chart

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/testkube"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// gateway is the address of the bridge between the pods. The API server and DNS listen there.
const gateway = "10.99.0.1"

// kubernetes is a control plane with six nodes in three zones.
type kubernetes struct {
	t     *testing.T
	dir   string
	plane *testkube.ControlPlane
	group sync.WaitGroup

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
	k := &kubernetes{t: t, dir: t.TempDir()}
	k.start(workDir+"/bin/muster", "serve", "--single", "--data-dir="+k.dir+"/store")
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var err error
	k.plane, err = testkube.Start(ctx, testkube.Config{
		Dir:        k.dir,
		Kubeconfig: os.Getenv("KUBECONFIG"),
		Port:       "6443",
		Store:      []string{"http://127.0.0.1:2379"},
		Env:        []string{testkube.LessGC},
		APIServer: []string{"--bind-address=0.0.0.0", "--advertise-address=" + gateway,
			"--disable-admission-plugins=TaintNodesByCondition"},
		Scheduler: []string{"--leader-elect=false"},
		ControllerManager: []string{"--leader-elect=false", "--pvclaimbinder-sync-period=3s",
			"--controllers=statefulset,job,endpointslice,disruption,garbagecollector,serviceaccount,persistentvolume-binder,pvc-protection"},
	})
	check(t, err)
	t.Cleanup(func() { check(t, k.plane.Stop()) })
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
			"spec": {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}}`, i)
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

// call sends a request to the API server, and decodes the response into out, unless out is nil.
func (k *kubernetes) call(method, path, body string, out any) error {
	return k.plane.Call(k.t.Context(), method, path, body, out)
}

// watch calls f for each object at path and for each change, until the test ends.
func watch[T any](k *kubernetes, path string, f func(object T, deleted bool)) {
	k.group.Go(func() {
		if err := testkube.Watch(k.t.Context(), k.plane, path, f); err != nil {
			k.t.Error(err)
		}
	})
}
