//go:build deploy && linux

package chart

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/testkube"
)

// followNotes gets a client certificate with the commands in the release's notes.
func (r *release) followNotes() *tls.Config {
	return r.getCertificate(run(r.t, "", "helm", "get", "notes", "muster", "-n", r.namespace))
}

// getCertificate gets a client certificate with the first commands for that in text. The address of a pod replaces the
// forwarded port.
func (r *release) getCertificate(text string) *tls.Config {
	t, dir, ip := r.t, r.t.TempDir(), r.pods()["muster-0"].ip
	script := regexp.MustCompile(`(?s)export MUSTER_TOKEN=.*?muster cert client root[^\n]*`).FindString(text)
	script = strings.ReplaceAll(script, "127.0.0.1", ip)
	await(t, func() error {
		_, err := try(script, "env", "-C", dir, "MUSTER_ENDPOINT="+ip+":2379", "sh", "-ec", `PATH=$CHART_TEST_DIR/bin:$PATH; eval "$(cat)"`)
		return err
	})
	cert, err := tls.LoadX509KeyPair(dir+"/root.crt", dir+"/root.key")
	check(t, err)
	config := trusting(read(t, dir+"/root-ca.crt"))
	config.ServerName, config.Certificates = "muster."+r.namespace+".svc", []tls.Certificate{cert}
	return config
}

func (r *release) useTLS(config *tls.Config) {
	r.scheme, r.client.Transport = "https", &http.Transport{TLSClientConfig: config}
}

// checkStrangersAreRefused checks that no pod serves keys to a client without a certificate.
func (r *release) checkStrangersAreRefused() {
	r.t.Helper()
	stranger := *r
	stranger.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	for name, c := range r.pods() {
		if err := stranger.call(c.ip, "POST", "/v3/kv/range", `{"key": "AA=="}`, nil); err == nil || !strings.Contains(err.Error(), "401") {
			r.t.Errorf("%s: a client without a certificate got %v, want status 401", name, err)
		}
	}
}

// awaitTokenMode waits until the cluster reports that the given ports are protected by the token.
func (r *release) awaitTokenMode(ports ...string) {
	r.t.Helper()
	await(r.t, func() error {
		var status struct {
			Protection map[string]struct{ Mode string }
		}
		if err := json.Unmarshal([]byte(r.muster("status", "--output=json")), &status); err != nil {
			return err
		}
		for _, port := range ports {
			if mode := status.Protection[port].Mode; mode != "token" {
				return fmt.Errorf("the port for %s has the mode %q", port, mode)
			}
		}
		return nil
	})
}

func oneValueForTheToken(t *testing.T, r *release) {
	r.helm("token.enabled=true,config.tls-names=db.example")
	r.kubectl("wait statefulset/muster --for=jsonpath={.status.readyReplicas}=3 --timeout=3m")
	config := r.followNotes()
	r.useTLS(config)
	r.settle(3, 3)
	r.awaitTokenMode("clients", "peers")
	ip := r.pods()["muster-1"].ip
	for _, name := range []string{"muster", "muster.token.svc.cluster.local", "muster-1.muster-headless", "localhost", "db.example"} {
		named := config.Clone()
		named.ServerName = name
		conn, err := tls.Dial("tcp", ip+":2379", named)
		check(t, err)
		conn.Close()
	}
	r.checkStrangersAreRefused()
	metrics, err := testkube.Request(t.Context(), http.DefaultClient, "GET", "http://"+ip+":2381/metrics", "", nil)
	check(t, err)
	check(t, testkube.Decode(metrics, nil))
	r.muster("snapshot", "save", "/var/lib/muster/backup.db")
	r.refused("token.enabled=false", "keep token.enabled=true")

	r.change(4, 3, func() { r.helm("replicas=4") })
	r.change(3, 3, func() { r.helm("replicas=3") })

	// The volumes restore the token of a deleted Secret, so that a pod without its volume can join.
	const readToken = "get secret muster-cluster -o jsonpath={.data.cluster-token}"
	token := r.kubectl(readToken)
	r.kubectl("delete secret muster-cluster")
	r.helm("replicas=3")
	r.crash("muster-0", "muster-1", "muster-2")
	r.settle(3, 3)
	if r.kubectl(readToken) != token {
		t.Error("the Secret has another token")
	}
	r.change(3, 3, func() { r.wipe("muster-2") })
}

// moveToTheToken follows the steps of docs/operate/deployment/helm.md, with a token of the operator's own.
func moveToTheToken(t *testing.T, r *release) {
	r.helm(open)
	r.settle(3, 3)
	r.refused("token.enabled=true,replicas=5", "Set token.enabled first")
	r.refused("token.enabled=true,tls.enabled=true", "Set token.enabled first")
	r.kubectl("create secret generic own --from-literal=token=" + muster.NewToken(0))
	r.change(3, 3, func() {
		r.helm("token.enabled=true,token.existingSecret=own,token.plainClients=true,token.extraPort=2479")
	})
	r.awaitTokenMode("peers")
	config := r.followNotes()
	conn, err := tls.Dial("tcp", r.pods()["muster-1"].ip+":2479", config)
	check(t, err)
	conn.Close()

	r.helm("token.plainClients=false,config.allow-unauthenticated=false")
	r.useTLS(config)
	r.settle(3, 3)
	r.awaitTokenMode("clients", "peers")
}
