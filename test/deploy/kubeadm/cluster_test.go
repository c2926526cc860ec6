//go:build deploy && linux

package kubeadm

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/wording"
)

// cluster is a network with nodes, and a load balancer for their API servers.
type cluster struct {
	t              *testing.T
	manual         string
	bridge, subnet string
	nodes          []*node
	secrets        []string // the names of the Secrets that were written
}

var clusters atomic.Int32

// newCluster boots size nodes.
func newCluster(t *testing.T, size int) *cluster {
	t.Parallel()
	manual, err := os.ReadFile(root + "/docs/from-etcd/kubernetes.md")
	check(t, err)
	id := clusters.Add(1)
	c := &cluster{t: t, manual: string(manual), bridge: fmt.Sprint("br", id), subnet: fmt.Sprintf("10.0.%d.", id)}
	check(t, command("sh", "-ec", `ip link set lo up; ip link add "$0" up type bridge; ip address add "$1/24" dev "$0"`,
		c.bridge, c.gateway()))
	for i := range size {
		c.nodes = append(c.nodes, c.boot(i+1))
	}
	balancer, err := net.Listen("tcp", c.gateway()+":6443")
	check(t, err)
	t.Cleanup(func() { balancer.Close() })
	go func() {
		for {
			conn, err := balancer.Accept()
			if err != nil {
				return
			}
			go c.forward(conn)
		}
	}()
	return c
}

func (c *cluster) gateway() string { return c.subnet + "1" }

var healthCheck = &http.Client{
	Timeout:   5 * time.Second,
	Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}, //nolint:gosec // as load balancers do
}

// forward connects a client to the first API server that is ready, or else to that of the first node.
func (c *cluster) forward(client net.Conn) {
	defer client.Close()
	target := c.nodes[0]
	for _, n := range c.nodes {
		resp, err := healthCheck.Get("https://" + n.address + ":6443/readyz")
		if err != nil {
			continue
		}
		resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			target = n
			break
		}
	}
	server, err := net.Dial("tcp", target.address+":6443")
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()
	_, _ = io.Copy(client, server)
}

// imageSettings matches the lines of a ClusterConfiguration that select muster.
var imageSettings = regexp.MustCompile(`(?m)^    image(Repository|Tag): .*\n`)

// preflight names the checks of kubeadm that depend on the machine's kernel and size, or need CoreDNS.
const preflight = " --ignore-preflight-errors=SystemVerification,NumCPU,CoreDNSUnsupportedPlugins,CoreDNSMigration"

// init creates the cluster with the manual's configuration, on muster or on etcd.
func (n *node) init(image string) {
	n.t.Helper()
	config := strings.Replace(n.block("kind: ClusterConfiguration"), "api.example.com", n.gateway(), 1)
	if image == etcdImage {
		config = strings.Replace(imageSettings.ReplaceAllString(config, ""), "local:", "local: {}", 1)
	}
	n.run("(printf %s " + wording.ShellQuote(config) + "; sed 's/$VERSION/" + oldKubernetes + "/' /work/testdata/kubeadm.yaml) >kubeadm.yaml")
	n.run(strings.TrimSpace(n.block("kubeadm init --config")) + preflight)
}

// join makes the node a control plane, with the command that another one prints.
func (n *node) join(other *node) {
	n.t.Helper()
	out := other.follow("--print-join-command")
	n.run(out[strings.LastIndex(out, "kubeadm join"):] + preflight)
}

// configure edits the ConfigMap kubeadm-config, so that it names an image.
func (n *node) configure(image string) {
	n.t.Helper()
	edit := `/^        image\(Repository\|Tag\):/d`
	if image != etcdImage {
		settings := strings.Join(imageSettings.FindAllString(n.block("dataDir: /var/lib/etcd"), -1), "")
		if image == nextImage {
			settings = strings.Replace(settings, musterImage[strings.Index(musterImage, ":")+1:], nextTag, 1)
		}
		edit += `; s,^      local:$,&\n    ` + strings.ReplaceAll(strings.TrimRight(settings, "\n"), "\n", `\n    `) + ","
	}
	n.run("echo " + wording.ShellQuote(edit) + " >edit.sed")
	n.follow("edit configmap kubeadm-config", "export KUBE_EDITOR='sed -i -f edit.sed'")
}

// change changes the store of all nodes from etcd to muster, or back.
func (c *cluster) change(image string) {
	c.t.Helper()
	first, others := c.nodes[0], c.nodes[1:]
	first.await(c.block("snapshot save"))
	first.configure(image)
	for _, n := range others {
		first.follow("member remove", "other="+n.name)
		n.follow("/var/lib/etcd.removed-")
	}
	first.follow("kind: InitConfiguration")
	if image == etcdImage {
		// Between the manual's commands, see what etcd would do without the export.
		stop, export, _ := strings.Cut(c.block("muster export-etcd"), "muster export-etcd")
		first.run(stop)
		first.checkEtcdFails()
		first.run("muster export-etcd" + export)
	} else {
		first.follow("kubeadm init phase etcd local")
	}
	c.verify(image, first)
	for _, n := range others {
		n.follow("--discovery-file")
	}
	if len(others) > 0 {
		c.verify(image, c.nodes...)
	}
}

// restore saves a snapshot, writes a Secret, and restores the snapshot on all nodes.
func (c *cluster) restore() {
	c.t.Helper()
	first := c.nodes[0]
	first.await(c.block("snapshot save"))
	first.await("kubectl get secret later || kubectl create secret generic later")
	var members []string
	for _, n := range c.nodes {
		members = append(members, n.name+"=https://"+n.address+":2380")
	}
	for _, n := range c.nodes[1:] {
		check(c.t, command("cp", "/proc/"+first.pid+"/root/tmp/snapshot.db", "/proc/"+n.pid+"/root/tmp"))
	}
	for _, n := range c.nodes {
		n.follow("etcdutl snapshot restore", "members="+strings.Join(members, ","))
	}
	for _, step := range []string{"mkdir ~/stopped", "--backup=numbered"} {
		for _, n := range c.nodes {
			n.follow(step)
		}
	}
	c.verify(musterImage, c.nodes...)
	for _, n := range c.nodes {
		if out := n.await(n.kubectl() + "get secrets"); strings.Contains(out, "later") {
			c.t.Fatalf("%s has a Secret from after the snapshot:\n%s", n.name, out)
		}
	}
}

// checkEtcdFails checks that etcd's image doesn't start on the directory of the node's stopped member.
func (n *node) checkEtcdFails() {
	n.t.Helper()
	out, err := n.try("timeout 1m ctr -n k8s.io run --rm --net-host " +
		"--mount type=bind,src=/var/lib/etcd,dst=/var/lib/etcd,options=rbind:rw " + etcdImage + " stale etcd --data-dir=/var/lib/etcd")
	if err == nil || !strings.Contains(out, etcdRefusal) {
		n.t.Fatalf("etcd has not refused muster's directory: %v\n%s", err, out)
	}
}

// etcdRefusal is what etcd logs on a directory of muster.
const etcdRefusal = "failed to open database"

// upgrade upgrades Kubernetes on the given nodes, one after the other.
func (c *cluster) upgrade(nodes ...*node) {
	c.t.Helper()
	// With a node that takes pods, kubeadm would run a Job, which needs a pod network.
	nodes[0].await("kubectl cordon -l node-role.kubernetes.io/control-plane; kubectl wait --for=condition=Ready node --all")
	for i, n := range nodes {
		n.install(newKubernetes)
		if i == 0 {
			n.run("kubeadm upgrade plan " + newKubernetes + preflight)
			n.run("kubeadm upgrade apply --yes " + newKubernetes + preflight)
		} else {
			n.run("kubeadm upgrade node" + preflight)
		}
	}
	for _, n := range nodes {
		n.run("systemctl restart kubelet")
		// An upgraded kubelet computes different UIDs for the static pods, and so recreates them (kubernetes#116080).
		// The old pods keep serving for a while, so a response from the API server doesn't show that the new ones run.
		c.poll(n.checkStaticPods)
		n.await(n.kubectl()+"version", "Server Version: v"+newKubernetes)
	}
}

// checkStaticPods returns an error unless the node's kubelet reports that the member and the API server are ready.
func (n *node) checkStaticPods() error {
	out, err := n.try(n.kubectl() + "get --raw /api/v1/nodes/" + n.name + "/proxy/pods")
	if err != nil {
		return err
	}
	var pods struct {
		Items []struct {
			Status struct {
				ContainerStatuses []struct {
					Name  string
					Ready bool
				}
			}
		}
	}
	if err := json.Unmarshal([]byte(out), &pods); err != nil {
		return fmt.Errorf("%s: %w\n%s", n.name, err, out)
	}
	ready := map[string]bool{}
	for _, pod := range pods.Items {
		for _, container := range pod.Status.ContainerStatuses {
			ready[container.Name] = container.Ready
		}
	}
	if !ready["etcd"] || !ready["kube-apiserver"] {
		return fmt.Errorf("%s: want that etcd and kube-apiserver are ready, got %v", n.name, ready)
	}
	return nil
}

// kubectl returns the beginning of a command that uses the node's own API server, and so its own member.
func (n *node) kubectl() string {
	return "kubectl --request-timeout=10s --server=https://" + n.address + ":6443 "
}

// verify checks that the store consists of exactly these nodes, and that they run image and vote.
// It writes a Secret through each of them. Each must then have all Secrets that were ever written.
func (c *cluster) verify(image string, nodes ...*node) {
	c.t.Helper()
	began := time.Now()
	var members []string
	for _, n := range nodes {
		n.awaitRunning(image)
		name := fmt.Sprint("secret-", len(c.secrets), "-", n.name)
		n.await("kubectl create secret generic " + name + " --from-literal=a=b --dry-run=client -o yaml | " +
			n.kubectl() + "apply --server-side --validate=false -f -")
		c.secrets = append(c.secrets, name)
		members = append(members, fmt.Sprintf("started, %s, https://%s:2380, https://%[2]s:2379, false", n.name, n.address))
	}
	for _, n := range nodes {
		// The API server has one connection to the store for each resource. kubeadm doesn't wait for these
		// connections to be reestablished, so read each resource that kubeadm uses.
		n.await(n.kubectl() + "get --raw /readyz; " + n.kubectl() + "get --all-namespaces --output=name " +
			"configmaps,nodes,pods,leases,csr,roles,rolebindings,clusterroles,clusterrolebindings," +
			"deployments,daemonsets,jobs,services,serviceaccounts")
		n.await(n.kubectl()+"get secrets", c.secrets...)
		// The API server has a cache, so ask the store too.
		n.await(etcdctl+"get --prefix --keys-only /registry/secrets/default/", c.secrets...)
		if list := n.await(etcdctl+"member list", members...); strings.Count(list, "\n") != len(nodes)-1 {
			c.t.Fatalf("%s: want %d members, got:\n%s", n.name, len(nodes), list)
		}
	}
	c.t.Logf("%.0fs: %d members run %s, and have %d Secrets", time.Since(began).Seconds(), len(nodes), image, len(c.secrets))
}

// awaitRunning waits until the node's member runs image.
func (n *node) awaitRunning(image string) {
	n.t.Helper()
	n.await(`ctr -n k8s.io containers list "labels.\"io.kubernetes.container.name\"==etcd" |
		grep -Ff <(ctr -n k8s.io tasks list | awk '$3 == "RUNNING" {print $1}')`, image+" ")
}

// etcdctl is the beginning of a command for the node's member. It needs no API server.
const etcdctl = "/work/etcdctl --cacert $pki/ca.crt --cert $pki/healthcheck-client.crt --key $pki/healthcheck-client.key " +
	"--endpoints https://127.0.0.1:2379 "
