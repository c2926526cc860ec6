//go:build deploy && linux

package kubeadm

import (
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// One ClusterConfiguration keeps muster as the store through all that kubeadm does.
func TestLifeOfACluster(t *testing.T) {
	c := newCluster(t, 3)
	cp1, cp2, cp3 := c.nodes[0], c.nodes[1], c.nodes[2]
	cp1.init(musterImage)
	c.verify(musterImage, cp1)
	cp2.join(cp1)
	cp3.join(cp1)
	c.verify(musterImage, c.nodes...)
	cp1.await(c.block("store muster status"), "leader", "voter")

	// Each upgrade takes the kubelet more than a minute, so the quick test upgrades only one node.
	c.upgrade(depth.Pick([]*node{cp3}, []*node{cp3, cp2, cp1})...)
	c.verify(musterImage, c.nodes...)

	// The store needs no restart for new certificates.
	for _, n := range c.nodes {
		n.run("cp $pki/server.crt old.crt; kubeadm certs renew all; if cmp old.crt $pki/server.crt; then exit 1; fi")
		for file, port := range map[string]string{"server.crt": ":2379", "peer.crt": ":2380"} {
			n.await("diff $pki/" + file + " <(openssl s_client -connect " + n.address + port + " </dev/null | openssl x509)")
		}
	}
	c.verify(musterImage, c.nodes...)

	// kubeadm only warns if it can't remove the member, so verify must find that it is gone.
	cp1.run("kubeadm reset --force")
	c.verify(musterImage, cp2, cp3)
	cp2.await("kubectl delete node --ignore-not-found cp1")
	cp1.install(newKubernetes)
	cp1.join(cp2)
	c.verify(musterImage, c.nodes...)
}

// A cluster changes to muster and back with its current data. After another change, it keeps its data through
// upgrades of Kubernetes and of muster.
func TestChangeOneMember(t *testing.T) {
	c := newCluster(t, 1)
	cp1 := c.nodes[0]
	cp1.init(etcdImage)
	c.verify(etcdImage, cp1)
	c.change(musterImage)
	c.change(etcdImage)
	c.change(musterImage)
	cp1.await(c.block("muster quota set"), "/registry/events/")

	c.upgrade(cp1)
	c.verify(musterImage, cp1)

	// kubeadm's rollback of the data runs this command. It only adds a subdirectory, which the next start must ignore.
	cp1.run("cp -r /etc/kubernetes/tmp/kubeadm-backup-etcd-* /var/lib/etcd")

	cp1.run("ctr -n k8s.io images import /work/next.tar")
	cp1.configure(nextImage)
	cp1.follow("kubeadm upgrade node phase control-plane")
	c.verify(nextImage, cp1)
}

// The steps of a restore bring back the snapshot's data, also when they are repeated.
func TestRestore(t *testing.T) {
	c := newCluster(t, depth.Pick(1, 3))
	c.nodes[0].init(musterImage)
	c.verify(musterImage, c.nodes[0])
	for _, n := range c.nodes[1:] {
		n.join(c.nodes[0])
	}
	c.verify(musterImage, c.nodes...)
	for range depth.Pick(1, 2) {
		c.restore()
	}
}

func TestChangeThreeMembers(t *testing.T) {
	deep(t)
	c := newCluster(t, 3)
	cp1, cp2, cp3 := c.nodes[0], c.nodes[1], c.nodes[2]
	cp1.init(etcdImage)
	cp2.join(cp1)
	cp3.join(cp1)
	c.verify(etcdImage, c.nodes...)
	c.change(musterImage)
	c.change(etcdImage)
	c.change(musterImage)
	c.upgrade(c.nodes...)
	c.verify(musterImage, c.nodes...)

	cp1.configure(nextImage)
	for _, n := range c.nodes {
		n.run("ctr -n k8s.io images import /work/next.tar")
		n.follow("kubeadm upgrade node phase control-plane")
	}
	c.verify(nextImage, c.nodes...)

	// A downgrade.
	cp1.configure(musterImage)
	if out := cp1.follow("kubeadm upgrade node phase control-plane"); !strings.Contains(out, "Skipping etcd upgrade") {
		t.Fatalf("kubeadm has not skipped the lower tag:\n%s", out)
	}
	for _, n := range c.nodes {
		n.follow("kind: InitConfiguration")
		n.follow("kubeadm init phase etcd local")
		n.awaitRunning(musterImage)
		n.await(c.block("store muster status"))
	}
	c.verify(musterImage, c.nodes...)
}

// If only the manifest names muster, kubeadm puts etcd's image back. etcd must not serve the data from
// before the import, and the member must survive kubeadm's rollback.
func TestEditedManifest(t *testing.T) {
	deep(t)
	c := newCluster(t, 1)
	cp1, general := c.nodes[0], repository+":"+muster.Version
	cp1.init(etcdImage)
	c.verify(etcdImage, cp1)
	cp1.run(`ctr -n k8s.io images import /work/general.tar
		sed 's,image: .*,image: ` + general + `,; s,^  securityContext:,&\n    runAsUser: 0,' /etc/kubernetes/manifests/etcd.yaml >etcd.yaml
		mv etcd.yaml /etc/kubernetes/manifests`)
	c.verify(general, cp1)

	out, err := cp1.try(`echo '{"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "UpgradeConfiguration",
			"timeouts": {"upgradeManifests": "90s"}}' >upgrade.yaml
		(until grep -rh '` + etcdRefusal + `' /var/log/pods; do sleep 1; done) 2>/dev/null &
		kubeadm upgrade node --config upgrade.yaml` + preflight)
	if err == nil || !strings.Contains(out, etcdRefusal) || !strings.Contains(out, "Etcd was rolled back") {
		t.Fatalf("want that etcd fails and kubeadm rolls back, got %v:\n%s", err, out)
	}
	c.verify(general, cp1)

	cp1.configure(musterImage)
	cp1.follow("kubeadm upgrade node phase control-plane")
	c.verify(musterImage, cp1)

	// An upgrade of Kubernetes installs the release of muster that the configuration names.
	cp1.run("ctr -n k8s.io images import /work/next.tar")
	cp1.configure(nextImage)
	c.upgrade(cp1)
	c.verify(nextImage, cp1)
}

func deep(t *testing.T) {
	if !depth.Full() {
		t.Skip("TEST_DEEP=1 runs this test")
	}
}
