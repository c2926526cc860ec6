//go:build deploy && linux

package chart

import (
	"strings"
	"testing"
)

// renderParent renders a parent chart with values for its subchart, which are separated by spaces.
// The mode is bitnami, and an open client port is allowed, unless the values say otherwise.
func renderParent(chart, values string) (string, error) {
	args := []string{"template", "app", chart, "--set", "etcd.mode=bitnami,etcd." + open}
	for value := range strings.FieldsSeq(values) {
		if !strings.HasPrefix(value, "global.") {
			value = "etcd." + value
		}
		args = append(args, "--set", value)
	}
	return try("", "helm", args...)
}

const retention = "persistentVolumeClaimRetentionPolicy."

// variable returns the values that set one of etcd's variables.
func variable(name, value string) string {
	return "extraEnvVars[0].name=ETCD_" + name + " extraEnvVars[0].value=" + value
}

func TestBitnamiValuesAreHonoured(t *testing.T) {
	gateway, database := parentWith(t, "gateway", chartDir), parentWith(t, "database", chartDir)
	const image = `image: "ghcr.io/musterhq/muster:0.`
	for _, c := range []struct{ chart, values, want, not string }{
		{gateway, "", image, "bitnamilegacy"},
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
		{gateway, "nodeSelector.pool=x{{.Release.Name}}", "pool: xapp", "{{.Release"},
		{gateway, "resources.limits.memory=128Mi resources.limits.cpu=1", "cpu: 100m", "256Mi"},
		{gateway, "resources.limits.memory=1Gi resources.limits.cpu=50m", "256Mi", "100m"},
		// Mayastor's values.
		{gateway, "localpvScConfig.name=a debug=false client.secureTransport=false persistence.reclaimPolicy=Delete", image, ""},
		{gateway, "service.nodePorts.clientPort=31379", image, "31379"},
		{gateway, "service.nodePorts.clientPort=31379 service.type=NodePort", "nodePort: 31379", ""},
		{gateway, "volumePermissions.enabled=true volumePermissions.image.repository=a/sh volumePermissions.image.tag=1", `"a/sh:1"`, ""},
		// GreptimeDB's value.
		{gateway, "auth.rbac.token.enabled=false", image, ""},
		// RisingWave's values.
		{gateway, variable("MAX_REQUEST_BYTES", "104857600"), "--max-request-bytes=32MiB", ""},
		{gateway, retention + "enabled=true " + retention + "whenDeleted=Delete", "whenDeleted: Delete", ""},
		{gateway, variable("MAX_REQUEST_BYTES", "10485760"), "--max-request-bytes=10485760", ""},
		{gateway, variable("MAX_TXN_OPS", "0"), image, "--max-txn-ops"},
		{gateway, variable("AUTH_TOKEN_TTL", "600"), "--auth-token-ttl=600s", ""},
		{gateway, variable("EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "5s"), "--watch-progress-notify-interval=5s", ""},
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
		"tokne.enabled=true":               "did you mean token?",
		"client.secureTransport=true":      "client.secureTransport",
		"volumePermissions.enabled=true":   "volumePermissions.image.repository",
		"autoCompactionMode=revision":      "use a number of revisions",
		"autoCompactionRetention=1.5":      "--auto-compaction-retention",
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

		"nameOverride=" + strings.Repeat("x", 49):                     "longer than 52",
		variable("ROOT_PASSWORD", "p"):                                "ETCD_ROOT_PASSWORD",
		variable("HEARTBEAT_INTERVAL", "500"):                         "five heartbeats",
		retention + "enabled=true " + retention + "whenScaled=Delete": "whenScaled=Retain",
	} {
		if out, err := renderParent(chart, values); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: got error %v, want one about %q", values, err, want)
		}
	}
}
