package kubeload

import (
	"fmt"
	"time"
)

const (
	renewalPeriod = 10 * time.Second // the kubelet's default
	// statusPeriod is the time between two status reports of a node. A real kubelet reports every five minutes, and
	// also after each change, such as a new image.
	statusPeriod = time.Minute

	asKubelet  = "?fieldManager=kubelet"
	nodeLeases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
)

type node struct {
	name, address string
	podNetwork    string // the first three bytes of its pods' addresses
}

func newNode(i int) node {
	return node{
		name:       NodePrefix + seeded("node", i).hex(12),
		address:    fmt.Sprintf("10.0.%d.%d", i/250, 1+i%250),
		podNetwork: fmt.Sprintf("10.%d.%d", 128+i/256, i%256),
	}
}

// startNode registers a node, and then keeps renewing its lease and reporting its status. The phase, from 0 to 1,
// spreads the nodes' requests over each period.
func (l *Load) startNode(n node, phase float64) {
	var stored struct{ Metadata metadata }
	l.call("POST", "/api/v1/nodes"+asKubelet, n.manifest(), &stored)
	owner := object{"apiVersion": "v1", "kind": "Node", "name": n.name, "uid": stored.Metadata.UID}
	lease := object{"metadata": object{"name": n.name, "ownerReferences": []object{owner}}}
	renew := func(method, path string) {
		at := time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")
		lease["spec"] = object{"holderIdentity": n.name, "leaseDurationSeconds": 40, "renewTime": at}
		l.call(method, path+asKubelet, lease, &lease)
		l.renewals.Add(1)
	}
	renew("POST", nodeLeases)
	l.every(renewalPeriod, phase, func() { renew("PUT", nodeLeases+"/"+n.name) })
	l.every(statusPeriod, phase, func() {
		status := object{"conditions": nodeConditions("lastHeartbeatTime")}
		l.call("PATCH", "/api/v1/nodes/"+n.name+"/status"+asKubelet, object{"status": status}, nil)
	})
}

// every starts a goroutine that calls f once per period, at an offset of phase*period.
func (l *Load) every(period time.Duration, phase float64, f func()) {
	due := time.Now().Truncate(period).Add(time.Duration(phase * float64(period)))
	l.group.Go(func() {
		for l.sleep(period - (time.Since(due)+period)%period) {
			f()
		}
	})
}

// nodeConditions returns the conditions of a healthy node, with the present time in the given fields.
func nodeConditions(times ...string) (conditions []object) {
	for _, c := range [][4]string{
		{"MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"},
		{"DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"},
		{"PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"},
		{"Ready", "True", "KubeletReady", "kubelet is posting ready status"},
	} {
		condition := object{"type": c[0], "status": c[1], "reason": c[2], "message": c[3]}
		for _, field := range times {
			condition[field] = now()
		}
		conditions = append(conditions, condition)
	}
	return conditions
}

func (n node) manifest() object {
	r := seeded(n.name)
	var images []object
	for _, i := range r.Perm(200)[:10+r.IntN(30)] { // nodes have some images in common
		r := seeded("image", i)
		image := registry + r.words(2, "/") + ":" + r.version()
		images = append(images, object{"names": []string{imageID(image), image}, "sizeBytes": r.IntN(1 << 29)})
	}
	return object{
		"metadata": object{"name": n.name, "labels": object{
			"kubernetes.io/hostname":           n.name,
			"kubernetes.io/arch":               "amd64",
			"kubernetes.io/os":                 "linux",
			"node.kubernetes.io/instance-type": r.oneOf("standard-16", "highmem-16"),
			"topology.kubernetes.io/zone":      r.oneOf("west-a", "west-b", "west-c"),
		}},
		"spec": object{"podCIDR": n.podNetwork + ".0/24", "providerID": "example://" + r.uuid()},
		"status": object{
			"capacity":   object{"cpu": "16", "memory": fmt.Sprint(64<<20-r.IntN(1<<16), "Ki"), "pods": "110"},
			"addresses":  []object{{"type": "InternalIP", "address": n.address}, {"type": "Hostname", "address": n.name}},
			"conditions": nodeConditions("lastHeartbeatTime", "lastTransitionTime"),
			"images":     images,
			"nodeInfo": object{
				"machineID":               r.hex(32),
				"systemUUID":              r.uuid(),
				"bootID":                  r.uuid(),
				"kernelVersion":           "6.8.0-60-generic",
				"osImage":                 "Ubuntu 24.04.2 LTS",
				"containerRuntimeVersion": "containerd://2.1.4",
				"kubeletVersion":          "v1.34.3",
				"operatingSystem":         "linux",
				"architecture":            "amd64",
			},
		},
	}
}
