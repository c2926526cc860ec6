//go:build deploy && linux

package chart

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// installWithEtcd installs a parent chart with a real etcd. The next upgrade has muster in its place.
func installWithEtcd(r *release, parent, values string) *app {
	if *etcdDir == "" {
		r.t.Skip("this test needs -etcd; run make chart-test")
	}
	a := newApp(r, parent, "testdata/etcd")
	r.t.Cleanup(func() { _, _ = try("", "kubectl", "-n", r.namespace, "delete", "statefulset", "app-etcd") })
	a.helm(values)
	a.awaitPut()
	a.chart, r.set = parentWith(r.t, parent, chartDir), "app-muster"
	return a
}

// etcdPods returns the number of etcd's pods that were ever started, and of those that still run.
func (a *app) etcdPods() (started, running int) {
	for _, c := range a.containers() {
		if c.Metadata.Labels["app.kubernetes.io/name"] == "etcd" {
			if started++; c.exists.Err() == nil {
				running++
			}
		}
	}
	return started, running
}

// awaitNoEtcd waits until etcd's pods are gone.
func (a *app) awaitNoEtcd() {
	await(a.t, func() error {
		if _, running := a.etcdPods(); running > 0 {
			return fmt.Errorf("%d pods of etcd run", running)
		}
		return nil
	})
}

// checkKeys checks that the parent's client sees all acknowledged writes.
func (a *app) checkKeys() {
	a.t.Helper()
	a.awaitPut()
	stored := map[string]bool{}
	await(a.t, func() error {
		ctx, cancel := context.WithTimeout(a.t.Context(), 10*time.Second)
		defer cancel()
		all, err := a.client.Get(ctx, "", clientv3.WithPrefix())
		if err != nil {
			return err
		}
		for _, kv := range all.Kvs {
			stored[base64.StdEncoding.EncodeToString(kv.Key)] = true
		}
		return nil
	})
	for _, key := range a.written {
		if !stored[key] {
			a.t.Fatalf("the key %s is lost", key)
		}
	}
}

func gatewayMoves(t *testing.T, r *release) {
	const auth = "auth.rbac.create=true "
	a := installWithEtcd(r, "gateway", auth)
	run(t, "", workDir+"/bin/muster", "user", "add", "root:p", a.etcdEndpoint())
	run(t, "", workDir+"/bin/muster", "user", "grant-role", "root", "root", a.etcdEndpoint())
	run(t, "", workDir+"/bin/muster", "auth", "enable", a.etcdEndpoint())
	a.disconnect()
	r.client.Transport = asRoot{}

	r.writeDuring(func() {
		a.refused(auth, "migration.step=follow")
		a.refused(auth+"migration.step=switch", "migration.step=follow")
		a.helm(auth + "migration.step=follow")
		a.awaitRefusalOfStrangers("app-muster-0.app-muster-headless")
		if ports := r.kubectl("get networkpolicy app-muster -o jsonpath={.spec.ingress[*].ports[0].port}"); ports != "2379 2379 2381" {
			t.Errorf("the NetworkPolicy has rules for the ports %s; only the members and the Job may reach port 2379", ports)
		}
		a.refused(auth, "a move from etcd is under way")
		a.helm(auth + "migration.step=follow") // as after an interruption

		// The alarm that stops the writes of this old etcd would let anybody change its users, so the user must choose.
		a.refused(auth+"migration.step=switch", "pre-upgrade hooks failed")

		// Kubernetes refuses this StatefulSet, but only after the hook has switched.
		a.refused(auth+"migration.step=switch migration.stopWrites=true persistence.size=20Gi", "StatefulSet")
		a.refused(auth, "don't roll back")
		a.refused(auth+"migration.step=follow", "don't roll back")
		a.helm(auth + "migration.step=switch")
		a.awaitNoEtcd()
		r.settle(3, 3)
	})
	if started, _ := a.etcdPods(); started != 3 {
		t.Errorf("%d pods of etcd were started, want 3: the move must restart none", started)
	}
	a.checkKeys()
	a.refused(auth+"migration.step=follow", "keep the step at switch")
	a.helm(auth) // the release remembers the move
	a.checkClients("app-muster", everybody)
	r.settle(3, 3)

	// The way back, as in docs/from-etcd/helm-migration.md. etcdutl does what Bitnami's startFromSnapshot does.
	a.disconnect()
	snapshot := filepath.Join(t.TempDir(), "back.db")
	run(t, "", workDir+"/bin/muster", "snapshot", "save", snapshot, "--user=root:p", "--endpoint="+r.pods()["app-muster-0"].ip+":2379")
	url := func(i int) string {
		return fmt.Sprintf("http://app-etcd-%d.app-etcd-headless.%s.svc.cluster.local:2380", i, r.namespace)
	}
	for i := range 3 {
		uid := r.kubectl(fmt.Sprintf("get pvc data-app-etcd-%d -o jsonpath={.metadata.uid}", i))
		dir := filepath.Join(r.k.dir, uid, "data")
		check(t, os.RemoveAll(dir))
		run(t, "", workDir+"/bin/etcdutl", "snapshot", "restore", snapshot, "--data-dir="+dir, fmt.Sprint("--name=app-etcd-", i),
			"--initial-advertise-peer-urls="+url(i), "--initial-cluster=app-etcd-0="+url(0)+",app-etcd-1="+url(1)+",app-etcd-2="+url(2))
		run(t, "", "chown", "-R", "1001", dir)
	}
	withMuster := a.chart
	a.chart = parentWith(t, "gateway", "testdata/etcd")
	a.helm(auth)
	r.awaitNoMuster()
	a.checkKeys()

	a.chart = withMuster
	a.refused(auth+"migration.step=follow", "needs a new cluster") // muster's volumes are outdated
}

// etcdEndpoint returns the flag for a ready pod of etcd.
func (a *app) etcdEndpoint() string {
	return "--endpoint=" + a.k.lookup("app-etcd." + a.namespace + ".svc.cluster.local")[0] + ":2379"
}

// awaitNoMuster waits until muster's pods are gone.
func (r *release) awaitNoMuster() {
	await(r.t, func() error {
		if n := len(r.pods()); n > 0 {
			return fmt.Errorf("%d pods of muster run", n)
		}
		return nil
	})
}

func databaseMoves(t *testing.T, r *release) {
	const one = "replicaCount=1 "
	a := installWithEtcd(r, "database", one)
	withMuster := a.chart

	// A new installation over etcd's volumes is refused. The message leads back to etcd's chart.
	run(t, "", "helm", "uninstall", "app", "-n", r.namespace)
	a.awaitNoEtcd()
	a.refused(one, "install the release with etcd's chart again")
	a.chart = parentWith(t, "database", "testdata/etcd")
	a.helm(one)
	a.checkKeys()

	a.chart = withMuster
	a.refused(one+"migration.step=follow", "etcd."+open)
	a.always = open
	r.writeDuring(func() {
		// Give up once before the switch.
		a.helm(one + "migration.step=follow")
		r.muster("migrate", "abort")
		run(t, "", "helm", "rollback", "app", "1", "-n", r.namespace)
		r.awaitNoMuster()
		r.kubectl("delete pvc -l app.kubernetes.io/name=muster,app.kubernetes.io/instance=app")

		a.helm(one + "migration.step=follow")
		a.refused(one+"migration.step=switch", "so set name=muster")

		// A switch that fails leaves the clients on etcd, and can be repeated.
		repair := r.breakPod("app-muster-0")
		a.refused(one+"migration.step=switch name=muster", "pre-upgrade hooks failed")
		if _, running := a.etcdPods(); running != 1 || !strings.Contains(r.kubectl("get configmap client -o yaml"), "app-etcd-0") {
			t.Error("the failed switch has taken etcd from its clients")
		}
		repair()
		await(t, func() error {
			_, err := a.try(one + "migration.step=switch name=muster")
			return err
		})
		a.awaitNoEtcd()
		r.settle(1, 1)
	})
	if started, _ := a.etcdPods(); started != 2 {
		t.Errorf("%d pods of etcd were started, want one for each installation", started)
	}
	a.checkKeys()

	// A reinstallation finds muster's volumes, once etcd's are gone.
	run(t, "", "helm", "uninstall", "app", "-n", r.namespace)
	r.awaitNoMuster()
	a.refused(one+"name=muster", "set etcd.mode")
	a.refused(one+"name=muster mode=bitnami", "delete these claims")
	r.kubectl("delete pvc data-app-etcd-0")
	a.helm(one + "name=muster mode=bitnami")
	a.checkKeys()
}
