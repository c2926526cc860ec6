//go:build deploy && linux

package chart

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

type scenario struct {
	name, namespace string
	play            func(*testing.T, *release)
}

func TestInKubernetes(t *testing.T) {
	playAll(t, []scenario{
		{"HelmScalesByTheNumberAlone", "scale", helmScales},
		{"KubectlScalesTheManifests", "muster", kubectlScales},
		{"WipedPodsFoundNoSecondCluster", "wipe", wipedPods},
		{"LostVolumesAreRestored", "restore", lostVolumes},
		{"OneMemberGrowsAndNeedsNoAPI", "single", oneMember},
		{"RenewalAndUpgradeWithTLS", "tls", upgradeWithTLS},
		{"UnsafeUpgradesOfTheReleasedChartAreRefused", "refuse", unsafeUpgrades},
		{"RolloutsWithoutHelmKeepTheQuorum", "rollout", rolloutsWithoutHelm},
		{"ShiftedOrdinalsWithAuthentication", "ordinals", shiftedOrdinals},
		{"OneValueTurnsTheTokenOn", "token", oneValueForTheToken},
		{"RunningReleaseMovesToTheToken", "move", moveToTheToken},
		{"OpenReleaseIsUpgradedOnlyWithAChoice", "open", openRelease},
		{"AllOptionsAreValid", "options", allOptions},
	})
}

// These scenarios run after the others, because two processors can't run all their pods at once.
func TestAsSubchart(t *testing.T) {
	playAll(t, []scenario{
		{"SubchartOfAGateway", "gateway", subchartOfAGateway},
		{"SubchartOfADatabase", "database", subchartOfADatabase},
		{"ReleasedSubchartKeepsNamesAndHistory", "alias", releasedSubchart},
		{"ReleasedReplacementKeepsNamesAndAccess", "replacement", releasedReplacement},
		{"InstalledReleaseKeepsItsMode", "mode", installedMode},
		{"MoveKeepsTheAccessOfEtcd", "access", accessDuringAMove},
		{"GatewayMovesFromEtcdAndBack", "gateway-move", gatewayMoves},
		{"DatabaseMovesFromEtcd", "database-move", databaseMoves},
	})
}

// playAll plays the scenarios at the same time, in a new Kubernetes cluster.
func playAll(t *testing.T, scenarios []scenario) {
	k := startKubernetes(t)
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			s.play(t, k.newRelease(t, s.namespace))
		})
	}
}

func (r *release) scale(n int) { r.kubectl(fmt.Sprint("scale statefulset muster --replicas=", n)) }

// muster runs a command of muster in pod 0 until it succeeds, and returns its output.
func (r *release) muster(args ...string) (out string) {
	r.t.Helper()
	await(r.t, func() (err error) {
		out, err = r.pods()[r.set+"-0"].exec(append([]string{"muster"}, args...)...)
		return err
	})
	return out
}

// awaitRecord waits until the Secret has the ID of the cluster.
func (r *release) awaitRecord() {
	await(r.t, func() error {
		var s struct{ Data map[string][]byte }
		err := r.k.call("GET", "/api/v1/namespaces/"+r.namespace+"/secrets/"+r.set+"-cluster", "", &s)
		if err == nil && string(s.Data["cluster-id"]) != r.id.String() {
			err = errors.New("the Secret doesn't name the cluster")
		}
		return err
	})
}

// awaitReason waits until the named pod reports a reason with the given code.
func (r *release) awaitReason(name, code string) {
	r.t.Helper()
	await(r.t, func() error {
		c := r.pods()[name]
		if c == nil {
			return fmt.Errorf("there is no pod %s", name)
		}
		var why struct{ Reasons []struct{ Code string } }
		err := r.call(c.ip, "GET", "/v1/why", "", &why)
		if err == nil && !strings.Contains(fmt.Sprint(why), code) {
			err = fmt.Errorf("%s has the reasons %v, want %s", name, why, code)
		}
		return err
	})
}

// awaitSetAside waits until the volume of the named pod has n directories of removed members.
func (r *release) awaitSetAside(name string, n int) {
	r.t.Helper()
	var claim struct{ Metadata metadata }
	check(r.t, r.k.call("GET", "/api/v1/namespaces/"+r.namespace+"/persistentvolumeclaims/data-"+name, "", &claim))
	await(r.t, func() error {
		dirs, err := filepath.Glob(filepath.Join(r.k.dir, claim.Metadata.UID, "data.removed-*"))
		if err == nil && len(dirs) != n {
			err = fmt.Errorf("%s has the directories %q of removed members, want %d", name, dirs, n)
		}
		return err
	})
}

func helmScales(t *testing.T, r *release) {
	r.helm(open)
	zones := map[string]bool{}
	for _, m := range r.settle(3, 3).Members {
		if node := r.pods()[m.Name].Spec.NodeName; m.Zone != node[:1] || zones[m.Zone] {
			t.Errorf("%s on node %s has zone %q; the others have %v", m.Name, node, m.Zone, zones)
		}
		zones[m.Zone] = true
	}
	r.change(5, 5, func() { r.helm("replicas=5") })
	r.muster("transfer", "muster-4")
	r.change(3, 3, func() { r.helm("replicas=3") })
	if n := len(r.containers()); n != 5 {
		t.Errorf("%d pods were started, want 5: scaling must restart none", n)
	}
	r.change(5, 5, func() { r.helm("replicas=5") }) // with the volumes of the removed members
	r.awaitSetAside("muster-4", 0)
	r.change(3, 3, func() { r.helm("replicas=3,config.max-txn-ops=256") })
}

func kubectlScales(t *testing.T, r *release) {
	// The manifests must not move a release without a token to the token, which would lock out its clients.
	run(t, run(t, "", "helm", "template", "muster", releasedChart(t, lastOpenChart), "-n", r.namespace, "--set=replicas=0"),
		"kubectl", "apply", "-f", "-")
	if out, err := try("", "kubectl", "apply", "-f", manifests); err == nil || !strings.Contains(out, "Forbidden") {
		t.Fatalf("the manifests were applied to a release without a token: %v\n%s", err, out)
	}
	r.kubectl("delete statefulset muster")

	r.kubectl("apply --validate=strict -f " + manifests)
	r.kubectl("wait statefulset/muster --for=jsonpath={.status.readyReplicas}=3 --timeout=3m")
	r.useTLS(r.getCertificate(read(t, root+"/docs/operate/deployment/helm.md")))
	r.checkStrangersAreRefused()
	r.settle(3, 3)
	r.change(7, 5, func() { r.scale(7) })
	r.change(3, 3, func() { r.scale(3) })
	r.change(5, 5, func() { r.scale(5) })
	// Members that are down when the StatefulSet shrinks are removed too.
	r.scale(0)
	r.settle(0, 0)
	r.kubectl("apply -f " + manifests)
	r.settle(3, 3)
	r.muster("transfer", "muster-2")
	r.change(1, 1, func() { r.scale(1) })

	// After the loss of the only member, the removed members have the last copies of the data.
	r.wipe("muster-0")
	r.scale(3)
	await(t, func() error {
		if c := r.pods()["muster-1"]; c == nil || !strings.Contains(c.process.Output(), "no cluster yet") {
			return errors.New("muster-1 does not wait for its cluster")
		}
		return nil
	})
	r.awaitSetAside("muster-1", 1)
}

func wipedPods(t *testing.T, r *release) {
	r.helm(open)
	r.settle(3, 3)
	r.change(3, 3, func() { r.wipe("muster-0") })
	r.crash("muster-0", "muster-1", "muster-2")
	r.settle(3, 3)
	r.awaitRecord()

	// If a majority of the volumes is lost, the recovery pod in docs/operate/deployment/helm.md re-forms the cluster.
	r.scale(0)
	r.settle(0, 0)
	r.kubectl("delete pvc data-muster-0 data-muster-2")
	_, recovery, _ := strings.Cut(read(t, root+"/docs/operate/deployment/helm.md"), "```yaml\n# recover.yaml")
	recovery, _, _ = strings.Cut(recovery, "```")
	run(t, recovery, "kubectl", "-n", r.namespace, "create", "-f", "-")
	r.kubectl("wait pod/recover --for=jsonpath={.status.phase}=Succeeded --timeout=3m")
	r.kubectl("delete pod recover")
	r.scale(3)
	r.settle(3, 3)

	// If all volumes are lost, the pods found no cluster until the old ID is deleted from the Secret.
	r.scale(0)
	r.settle(0, 0)
	r.kubectl("delete pvc --all")
	r.scale(3)
	for i := range 3 {
		r.awaitReason(fmt.Sprint("muster-", i), "no_cluster_found")
	}
	r.kubectl(`patch secret muster-cluster -p {"data":{"cluster-id":null}}`)
	r.id, r.written = cluster.ClusterID{}, nil
	r.settle(3, 3)
}

// lostVolumes deletes all volumes twice. settle checks that the pods have all acknowledged writes.
func lostVolumes(t *testing.T, r *release) {
	const claim = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: backups},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`
	run(t, claim, "kubectl", "-n", r.namespace, "create", "-f", "-")
	r.helm(open + ",fullnameOverride=muster,backup.to=/backups,backup.existingClaim=backups,backup.maxLoss=1s,backup.autoRestore=true")
	r.awaitReason("muster-0", "founding_needs_order")
	r.muster("backup", "start-empty")
	for range 2 {
		r.settle(3, 3)
		r.awaitRecord()
		r.muster("backup", "now")
		r.wipe("muster-0", "muster-1", "muster-2")
		r.id = cluster.ClusterID{}
	}
	r.settle(3, 3)
	r.awaitRecord()
}

func oneMember(t *testing.T, r *release) {
	r.helm(open + ",replicas=1")
	r.settle(1, 1)
	r.change(3, 3, func() { r.helm("replicas=3") })
	r.change(3, 3, func() { r.wipe("muster-0") }) // the founder must not found again

	r.kubectl("delete rolebinding muster")
	r.crash("muster-0", "muster-1", "muster-2")
	r.settle(3, 3)

	run(t, "", "helm", "uninstall", "muster", "-n", r.namespace)
	r.kubectl("wait pod --all --for=delete --timeout=3m")
	r.kubectl("create secret generic own --from-literal=token=0123456789abcdef")
	r.helm(open + ",joinToken.existingSecret=own")
	r.settle(3, 3)
	r.awaitRecord()
	await(t, func() error {
		if n := r.compactingPods(); n != 3 {
			return fmt.Errorf("%d pods compact by default after the founder has lost its volume, want 3", n)
		}
		return nil
	})
}

// issueCertificates simulates cert-manager. It writes the Secret of each Certificate, for the
// first of its DNS names. authorities holds the authority of each issuer, and is filled in.
// It returns the certificate that clients see.
func (r *release) issueCertificates(authorities map[string]*testcert.Authority) tls.Certificate {
	var list struct {
		Items []struct {
			Spec struct {
				SecretName string
				IsCA       bool
				DNSNames   []string
				IssuerRef  struct{ Name string }
			}
		}
	}
	t, path := r.t, "/apis/cert-manager.io/v1/namespaces/"+r.namespace
	check(t, r.k.call("GET", path+"/certificates", "", &list))
	pairs := map[string]testcert.Pair{}
	for _, c := range list.Items {
		issuer := c.Spec.IssuerRef.Name
		check(t, r.k.call("GET", path+"/issuers/"+issuer, "", nil))
		if c.Spec.IsCA {
			continue
		}
		if authorities[issuer] == nil {
			authorities[issuer] = testcert.New(t, issuer)
		}
		pair := authorities[issuer].Issue(c.Spec.DNSNames[0], -time.Hour, time.Hour)
		pairs[c.Spec.SecretName] = pair
		run(t, fmt.Sprintf(`{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": %q}, "stringData": {"tls.crt": %q, "tls.key": %q, "ca.crt": %q}}`,
			c.Spec.SecretName, read(t, pair.Cert), read(t, pair.Key), read(t, authorities[issuer].File)), "kubectl", "-n", r.namespace, "apply", "-f", "-")
	}
	cert, err := tls.LoadX509KeyPair(pairs["muster-server-tls"].Cert, pairs["muster-server-tls"].Key)
	check(t, err)
	return cert
}

func upgradeWithTLS(t *testing.T, r *release) {
	r.helm("tls.enabled=true,tls.clientAuth=true")
	authorities := map[string]*testcert.Authority{}
	cert := r.issueCertificates(authorities)
	config := trusting(read(t, authorities["muster-server-ca"].File))
	config.ServerName, config.Certificates = "localhost", []tls.Certificate{cert}
	r.scheme, r.client.Transport = "https", &http.Transport{TLSClientConfig: config}
	r.settle(3, 3)
	await(t, func() error {
		if out := r.muster("status", "--output=json"); strings.Contains(out, `"err"`) {
			return fmt.Errorf("members can't reach each other's client port:\n%s", out)
		}
		return nil
	})

	renewed := r.issueCertificates(authorities)
	for _, c := range r.pods() {
		await(t, func() error {
			conn, err := tls.Dial("tcp", c.ip+":2379", config)
			if err != nil {
				return err
			}
			defer conn.Close()
			if !conn.ConnectionState().PeerCertificates[0].Equal(renewed.Leaf) {
				return errors.New("the member still shows the old certificate")
			}
			return nil
		})
	}

	old := r.pods()
	r.change(3, 3, func() { r.helm("image.tag=next") })
	for name, c := range old {
		leaders := regexp.MustCompile(`(\S+) leads in term`).FindAllStringSubmatch(c.process.Output(), -1)
		if len(leaders) == 0 || leaders[len(leaders)-1][1] == name {
			t.Errorf("%s stopped before another member had become the leader", name)
		}
	}

	evict := func(name string) error {
		return r.k.call("POST", "/api/v1/namespaces/tls/pods/"+name+"/eviction", fmt.Sprintf(`{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}`, name), nil)
	}
	await(t, func() error { return evict("muster-0") })
	if err := evict("muster-1"); err == nil || !strings.Contains(err.Error(), "disruption budget") {
		t.Errorf("the eviction of a second pod returned %v, want a refusal", err)
	}
}

func allOptions(t *testing.T, r *release) {
	for name, values := range map[string]string{
		strings.Repeat("x", 53): "replicas=0",
		"token":                 "token.enabled=true,token.existingSecret=a",
		"claim":                 "backup.to=/backups,backup.existingClaim=a,backup.s3=null",
		"ports": "token.enabled=true,token.plainClients=true,token.extraPort=2479," +
			"tls.enabled=false,tls.clientAuth=false,tls.certManager.issuerRef=null",
		"own": "tls.serverSecret=a,tls.peerSecret=b,monitoring.podMonitor.enabled=false,monitoring.serviceMonitor.enabled=true,antiAffinity=none,zones.label=",
	} {
		rendered := run(t, "", "helm", "template", name, chartDir, "-n", r.namespace, "--values=testdata/everything.yaml", "--set", values)
		if out := run(t, rendered, "kubectl", "create", "--validate=strict", "--dry-run=server", "-f", "-"); strings.Contains(out, "PodSecurity") {
			t.Error(out)
		}
	}
}
