//go:build deploy && linux

package chart

import (
	"errors"
	"os"
	"strings"
	"testing"
)

// renderParent renders a parent chart with values for its subchart, which are separated by spaces.
func renderParent(chart, values string) (string, error) {
	args := []string{"template", "app", chart}
	for value := range strings.FieldsSeq(values) {
		if !strings.HasPrefix(value, "global.") {
			value = "etcd." + value
		}
		args = append(args, "--set", value)
	}
	return try("", "helm", args...)
}

func TestBitnamiValuesAreHonoured(t *testing.T) {
	gateway, database := parentWith(t, "gateway", chartDir), parentWith(t, "database", chartDir)
	const image = `image: "ghcr.io/musterhq/muster:0.`
	for _, c := range []struct{ chart, values, want, not string }{
		{gateway, "", image, "bitnami"},
		{database, "", image, "milvusdb"},
		{database, "image.digest=sha256:" + strings.Repeat("0", 64), image, "sha256:"},
		{gateway, "image.repository=example.org/muster", `image: "example.org/muster:0.`, "docker.io"},
		{database, "image.repository=team/muster image.registry=example.org image.tag=next", "example.org/team/muster:next", ""},
		{database, "global.imageRegistry=example.org", `image: "example.org/musterhq/muster:0.`, ""},
		{database, "global.imagePullSecrets={pull}", "- name: pull", ""},
		{database, "global.storageClass=fast", `storageClassName: "fast"`, ""},
		{database, "persistence.storageClass=-", `storageClassName: ""`, ""},
		{database, "", "--election-timeout=2500ms", "ETCD_"},
		{database, "", "--auto-compaction-retention=1000", "INITIAL_AUTO_COMPACTION"},
		{database, "config.quota-backend-bytes=1", `"--quota-backend-bytes=1"`, "4294967296"},
		{gateway, "autoCompactionRetention=0", "--auto-compaction-retention=0", "INITIAL_AUTO_COMPACTION"},
		{gateway, "autoCompactionRetention=", "INITIAL_AUTO_COMPACTION", "--auto-compaction-retention"},
		{database, "", "kind: StatefulSet", "PodDisruptionBudget"},
		{gateway, "", "readOnlyRootFilesystem: true", "--root-password-file"},
		{gateway, "podSecurityContext.enabled=false", "runAsNonRoot: true", "65532"},
		{gateway, "fullnameOverride=store", `name: "store-headless"`, "app-etcd"},
		{gateway, "service.type=NodePort service.nodePorts.client=32379", "nodePort: 32379", ""},
		{gateway, "podAntiAffinityPreset=hard", "requiredDuringScheduling", ""},
		{gateway, "networkPolicy.allowExternal=false", `app-etcd-client: "true"`, ""},
		{gateway, "metrics.enabled=true metrics.podMonitor.enabled=true", "kind: PodMonitor", ""},
		{gateway, "auth.rbac.create=true auth.rbac.rootPassword=12345678", `etcd-root-password: "MTIzNDU2Nzg="`, ""},
		{gateway, "auth.rbac.create=null", "--root-password-file", ""}, // Bitnami's default
		{gateway, "auth.rbac.create=true auth.rbac.existingSecret=own", `secretName: "own"`, "etcd-root-password: "},
		{gateway, "sidecars=null command= disasterRecovery.enabled=false persistence.accessModes={ReadWriteOnce}", image, ""},
		{database, "config.auto-compaction-retention=24h", "--auto-compaction-retention=24h", "--auto-compaction-mode"},
		{database, "config.auto-compaction-retention=5000", "--auto-compaction-mode=revision", ""},
		{gateway, "logLevel=fatal", "--log-level=error", ""},
		{gateway, "podLabels.release=x{{.Release.Name}}", "release: xapp", "{{.Release"},
		{gateway, "fullnameOverride=store", `muster/statefulset: "store"`, ""}, // so two aliases select only their own pods
		// Without a cluster to ask, the hook keeps a switch from starting an empty cluster.
		{gateway, "migration.step=switch autoCompactionRetention=", "pre-install,pre-upgrade", "INITIAL_AUTO_COMPACTION"},
	} {
		out, err := renderParent(c.chart, c.values)
		if err != nil || !strings.Contains(out, c.want) || c.not != "" && strings.Contains(out, c.not) {
			t.Errorf("%s: want %s, but not %q; error: %v", c.values, c.want, c.not, err)
		}
	}
}

func TestUnsupportedBitnamiValuesAreNamed(t *testing.T) {
	chart := parentWith(t, "gateway", chartDir)
	for values, want := range map[string]string{
		"replicaCont=1":                    "replicaCont",
		"service.prot=1":                   "prot",
		"auth.rbac.rootPasword=":           "auth.rbac.rootPasword",
		"livenessProbe.timeout=1":          "livenessProbe.timeout",
		"replicaCount=2":                   "replicaCount",
		"replicaCount=many":                "replicaCount",
		"replicas=5":                       "replicaCount and replicas differ",
		"service.port=4001":                "service.port",
		"persistence.enabled=false":        "persistence.enabled",
		"auth.client.secureTransport=true": "auth.client.secureTransport",
		"auth.tls.enabled=true":            "auth.tls.enabled",
		"auth.rbac.rootPassword=p":         "without auth.rbac.create",
		"startFromSnapshot.enabled=true":   "startFromSnapshot.enabled",
		"disasterRecovery.enabled=true":    "disasterRecovery.enabled",
		"name=other":                       "set name=etcd",
		"migration.step=follow":            "needs `helm upgrade`",
		"migration.step=finish":            "step",

		"nameOverride=" + strings.Repeat("x", 49):                         "longer than 52",
		"extraEnvVars[0].name=ETCD_ROOT_PASSWORD extraEnvVars[0].value=p": "ETCD_ROOT_PASSWORD",
	} {
		if out, err := renderParent(chart, values); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: got error %v, want one about %q", values, err, want)
		}
	}
}

// `helm template` can't see a running release, and other names would give it new, empty volumes.
func TestRootPasswordKeepsTheNamesOfARelease(t *testing.T) {
	parent := parentWith(t, "gateway", chartDir)
	check(t, errors.Join(os.Remove(parent+"/values.yaml"), os.RemoveAll(parent+"/templates")))
	for _, value := range []string{"rootPassword=p", "existingSecret=own"} {
		out, err := renderParent(parent, "auth.rbac."+value)
		if err != nil || !strings.Contains(out, "--root-password-file") || strings.Contains(out, "app-etcd") {
			t.Errorf("%s: the objects have Bitnami's names, or no password; error: %v", value, err)
		}
	}
}
