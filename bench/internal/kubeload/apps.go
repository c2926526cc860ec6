package kubeload

import (
	"fmt"
	"strings"
)

const (
	appsPerNamespace = 5
	registry         = "registry.example.com/"

	// NamespacePrefix and NodePrefix begin the names of all namespaces and nodes of the load.
	NamespacePrefix = "team-"
	NodePrefix      = "worker-"
)

// app is a Deployment with its Service and ConfigMap. Their contents follow from the name and the version.
type app struct {
	name, namespace string
	replicas        int
	history         int  // see Config.History
	helm            bool // installed by Helm, not by kubectl
	version         int
	generation      int // of the stored Deployment that has this version
}

func newApp(i int) *app {
	r, team := seeded("app", i), i/appsPerNamespace
	return &app{
		name:      fmt.Sprint(r.words(2, "-"), i),
		namespace: fmt.Sprint(NamespacePrefix, seeded("team", team).words(1, ""), team),
		replicas:  []int{2, 3, 1, 5, 2, 3, 1, 8, 2, 3}[i%10],
		helm:      r.IntN(3) > 0,
	}
}

// manager returns the URL query that sets Kubernetes' fieldManager to the app's installer, Helm or kubectl.
func (a *app) manager() string {
	if a.helm {
		return "?fieldManager=helm"
	}
	return "?fieldManager=kubectl-client-side-apply"
}

func (a *app) selector() object { return object{"app.kubernetes.io/name": a.name} }

func (a *app) labels() object {
	r, labels := seeded("labels", a.name), a.selector()
	labels["app.kubernetes.io/component"] = r.words(1, "")
	if a.helm {
		labels["app.kubernetes.io/managed-by"] = "Helm"
		labels["helm.sh/chart"] = a.name + "-" + r.version()
	}
	for range r.IntN(4) {
		labels["example.com/"+r.words(1, "")] = r.words(2, "-")
	}
	return labels
}

// withMetadata adds to o the metadata that Helm or kubectl would set for the app, and returns o.
func (a *app) withMetadata(o object) object {
	meta := object{"name": a.name, "namespace": a.namespace, "labels": a.labels()}
	o["metadata"] = meta
	if a.helm {
		meta["annotations"] = object{"meta.helm.sh/release-name": a.name, "meta.helm.sh/release-namespace": a.namespace}
	} else {
		meta["annotations"] = object{"kubectl.kubernetes.io/last-applied-configuration": encode(o)}
	}
	return o
}

func (a *app) configMap() object {
	r := seeded("config", a.name)
	var file strings.Builder
	for range 4 << r.IntN(5) {
		fmt.Fprintf(&file, "%s=%s\n", r.words(3, "."), r.setting())
	}
	return a.withMetadata(object{"data": object{"application.properties": file.String()}})
}

func (a *app) service() object {
	ports := []object{{"name": "http", "port": 80, "targetPort": "http"}}
	return a.withMetadata(object{"spec": object{"selector": a.selector(), "ports": ports}})
}

func (a *app) deployment() object {
	r, release := seeded("spec", a.name), seeded("release", a.name, a.version)
	image := registry + a.namespace + "/" + a.name + ":" + release.version() + "-" + release.hex(12)
	containers := []object{newContainer(r, a.name, image, "http")}
	for _, sidecar := range []string{"mesh-proxy", "log-shipper"} {
		if r.IntN(4) == 0 {
			containers = append(containers, newContainer(r, sidecar, registry+sidecar+":"+r.version(), sidecar))
		}
	}
	spec := object{
		"containers": containers,
		"volumes":    []object{{"name": "config", "configMap": object{"name": a.name}}, {"name": "data", "emptyDir": object{}}},
	}
	if r.IntN(2) == 0 {
		spec["securityContext"] = object{"runAsNonRoot": true, "runAsUser": 1000 + r.IntN(60000)}
	}
	if r.IntN(3) == 0 {
		spec["topologySpreadConstraints"] = []object{{
			"maxSkew":           1,
			"topologyKey":       "topology.kubernetes.io/zone",
			"whenUnsatisfiable": "ScheduleAnyway",
			"labelSelector":     object{"matchLabels": a.selector()},
		}}
	}
	annotations := object{"checksum/config": release.hex(64), "example.com/commit": release.hex(40)}
	for range r.IntN(5) {
		annotations["example.com/"+r.words(2, "-")] = r.setting()
	}
	deployment := object{
		"replicas": a.replicas,
		"selector": object{"matchLabels": a.selector()},
		"template": object{"metadata": object{"labels": a.labels(), "annotations": annotations}, "spec": spec},
	}
	if a.history > 0 {
		deployment["revisionHistoryLimit"] = a.history
	}
	return a.withMetadata(object{"spec": deployment})
}

func newContainer(r random, name, image, port string) object {
	env := []object{{"name": "POD_NAME", "valueFrom": object{"fieldRef": object{"fieldPath": "metadata.name"}}}}
	for range r.IntN(20) {
		env = append(env, object{"name": strings.ToUpper(r.words(3, "_")), "value": r.setting()})
	}
	var args []string
	for range r.IntN(6) {
		args = append(args, "--"+r.words(2, "-")+"="+r.setting())
	}
	memory := fmt.Sprint(64<<r.IntN(6), "Mi")
	c := object{
		"name":  name,
		"image": image,
		"args":  args,
		"env":   env,
		"ports": []object{{"name": port, "containerPort": 1024 + r.IntN(9000)}},
		"resources": object{
			"requests": object{"cpu": fmt.Sprint(50*(1+r.IntN(10)), "m"), "memory": memory},
			"limits":   object{"memory": memory},
		},
		"volumeMounts": []object{
			{"name": "config", "mountPath": "/etc/" + r.words(1, ""), "readOnly": true},
			{"name": "data", "mountPath": "/var/lib/" + r.words(2, "/")},
		},
	}
	for _, probe := range []string{"readinessProbe", "livenessProbe", "startupProbe"}[:1+r.IntN(3)] {
		get := object{"path": r.oneOf("/healthz", "/ready", "/actuator/health", "/status"), "port": port}
		c[probe] = object{"httpGet": get, "periodSeconds": 1 + r.IntN(30)}
	}
	if r.IntN(2) == 0 {
		c["securityContext"] = object{"readOnlyRootFilesystem": true, "capabilities": object{"drop": []string{"ALL"}}}
	}
	return c
}
