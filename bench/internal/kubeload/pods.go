package kubeload

import (
	"context"
	"fmt"
	"time"
)

type pod struct {
	Metadata metadata
	Spec     struct {
		NodeName   string
		Containers []container
	}
}

type container struct {
	Name, Image  string
	Resources    object
	VolumeMounts []object
}

func (p pod) path() string {
	return "/api/v1/namespaces/" + p.Metadata.Namespace + "/pods/" + p.Metadata.Name
}

// stage is a step in the life of a pod, which the kubelet reports.
type stage int

const (
	creating stage = iota
	running
	ready
	terminated
)

// watchPods runs each pod that the scheduler binds to a node. One watch serves all nodes. That makes no
// difference to the store, because the API server serves watches from its cache.
func (l *Load) watchPods() error {
	terminate := map[string]context.CancelFunc{} // by UID
	return watch(l, "/api/v1/pods", func(p pod, deleted bool) {
		uid := p.Metadata.UID
		if deleted || p.Spec.NodeName == "" {
			delete(terminate, uid)
			return
		}
		if terminate[uid] == nil {
			wanted, cancel := context.WithCancel(l.ctx)
			terminate[uid] = cancel
			l.group.Go(func() { l.runPod(wanted, p) })
		}
		if p.Metadata.DeletionTimestamp != "" {
			terminate[uid]()
		}
	})
}

// runPod sends the requests that a kubelet makes over a pod's lifetime. The pod terminates when the context is done.
func (l *Load) runPod(wanted context.Context, p pod) {
	r := seeded(p.Metadata.UID)
	pause := func() { l.sleep(time.Duration(500+r.IntN(1000)) * time.Millisecond) }
	l.report(p, creating, "")
	l.emit(p, "Pulling", func(c container) string { return fmt.Sprintf("Pulling image %q", c.Image) })
	pause()
	l.emit(p, "Pulled", func(c container) string {
		return fmt.Sprintf("Successfully pulled image %q in %dms. Image size: %d bytes.",
			c.Image, r.IntN(1000), seeded(c.Image).IntN(1<<29))
	})
	l.emit(p, "Created", func(c container) string { return "Created container: " + c.Name })
	l.emit(p, "Started", func(c container) string { return "Started container " + c.Name })
	startedAt := now()
	l.report(p, running, startedAt)
	pause()
	l.report(p, ready, startedAt)
	l.started.Add(1)

	<-wanted.Done()
	l.emit(p, "Killing", func(c container) string { return "Stopping container " + c.Name })
	pause()
	l.report(p, terminated, startedAt)
	l.call("DELETE", p.path(), object{"gracePeriodSeconds": 0, "preconditions": object{"uid": p.Metadata.UID}}, nil)
	l.finished.Add(1)
}

// emit creates an event for each container of the pod.
func (l *Load) emit(p pod, reason string, message func(container) string) {
	for _, c := range p.Spec.Containers {
		l.call("POST", "/api/v1/namespaces/"+p.Metadata.Namespace+"/events"+asKubelet, object{
			"metadata": object{"name": fmt.Sprintf("%s.%x", p.Metadata.Name, time.Now().UnixNano())},
			"involvedObject": object{
				"apiVersion":      "v1",
				"kind":            "Pod",
				"namespace":       p.Metadata.Namespace,
				"name":            p.Metadata.Name,
				"uid":             p.Metadata.UID,
				"resourceVersion": p.Metadata.ResourceVersion,
				"fieldPath":       "spec.containers{" + c.Name + "}",
			},
			"type":               "Normal",
			"reason":             reason,
			"message":            message(c),
			"count":              1,
			"firstTimestamp":     now(),
			"lastTimestamp":      now(),
			"source":             object{"component": "kubelet", "host": p.Spec.NodeName},
			"reportingComponent": "kubelet",
			"reportingInstance":  p.Spec.NodeName,
		}, nil)
	}
}

// report patches the pod's status. Like a kubelet, it reads the pod first.
func (l *Load) report(p pod, s stage, startedAt string) {
	var conditions, containers []object
	set := func(value string, types ...string) {
		for _, t := range types {
			conditions = append(conditions, object{"type": t, "status": value, "lastTransitionTime": now()})
		}
	}
	n, r, status := l.nodes[p.Spec.NodeName], seeded(p.Metadata.UID), object{}
	switch s {
	case creating:
		status = object{"startTime": now(), "hostIP": n.address, "hostIPs": []object{{"ip": n.address}}}
		set("True", "Initialized")
		set("False", "PodReadyToStartContainers", "ContainersReady", "Ready")
	case running:
		ip := fmt.Sprint(n.podNetwork, ".", 2+r.IntN(250))
		status = object{"phase": "Running", "podIP": ip, "podIPs": []object{{"ip": ip}}}
		set("True", "PodReadyToStartContainers")
	case ready:
		set("True", "ContainersReady", "Ready")
	case terminated:
		status = object{"phase": "Succeeded"}
		set("False", "PodReadyToStartContainers", "ContainersReady", "Ready")
	}
	for _, c := range p.Spec.Containers {
		containers = append(containers, c.status(s, "containerd://"+seeded(p.Metadata.UID, c.Name).hex(64), startedAt))
	}
	status["conditions"], status["containerStatuses"] = conditions, containers
	l.call("GET", p.path(), nil, nil)
	l.call("PATCH", p.path()+"/status"+asKubelet, object{"status": status}, nil)
}

func (c container) status(s stage, id, startedAt string) object {
	status := object{
		"name":         c.Name,
		"image":        c.Image,
		"started":      s == running || s == ready,
		"ready":        s == ready,
		"volumeMounts": c.VolumeMounts,
	}
	switch s {
	case creating:
		status["state"] = object{"waiting": object{"reason": "ContainerCreating"}}
		return status
	case terminated:
		end := object{"reason": "Completed", "startedAt": startedAt, "finishedAt": now(), "containerID": id}
		status["state"] = object{"terminated": end}
	default:
		status["state"] = object{"running": object{"startedAt": startedAt}}
	}
	status["containerID"], status["imageID"] = id, imageID(c.Image)
	status["resources"], status["allocatedResources"] = c.Resources, c.Resources["requests"]
	return status
}
