//go:build deploy && linux

package chart

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/testkit/testkube"
)

// pod has the fields of a Pod that the test's kubelet implements.
type pod struct {
	Metadata metadata
	Spec     struct {
		NodeName, ServiceAccountName, RestartPolicy string
		TerminationGracePeriodSeconds               int
		SecurityContext                             struct{ RunAsUser, RunAsGroup, FSGroup int }
		Containers                                  []containerSpec
		Volumes                                     []volume
	}
}

type containerSpec struct {
	Image         string
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef     struct{ FieldPath string }
			SecretKeyRef *struct{ Name, Key string }
		}
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts                                []struct{ Name, MountPath string }
	StartupProbe, LivenessProbe, ReadinessProbe *probe
	Lifecycle                                   struct {
		PreStop struct{ Sleep struct{ Seconds int } }
	}
}

type volume struct {
	Name                  string
	PersistentVolumeClaim *struct{ ClaimName string }
	Secret                *struct {
		SecretName  string
		DefaultMode os.FileMode
	}
	Projected *struct{} // the files of the service account
}

type probe struct {
	HTTPGet                                         struct{ Path, Port string }
	PeriodSeconds, TimeoutSeconds, FailureThreshold int
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// startKubelet runs the pods of all nodes. A pod that is deleted by force is killed at once,
// as if its node had lost power.
func (k *kubernetes) startKubelet() {
	watch(k, "/api/v1/pods", func(p pod, deleted bool) {
		if p.Spec.NodeName == "" {
			return
		}
		v, known := k.containers.Load(p.Metadata.UID)
		if !known {
			v = k.newContainer(p)
			k.containers.Store(p.Metadata.UID, v)
		}
		c := v.(*container)
		if deleted {
			c.kill()
		} else if p.Metadata.DeletionTimestamp != "" {
			c.terminate()
		}
		if !known {
			k.group.Go(func() {
				if err := c.run(); err != nil {
					k.t.Errorf("pod %s/%s: %v\n%s", p.Metadata.Namespace, p.Metadata.Name, err, c.process.LastLines(20))
				}
				// The request fails if the pod was deleted by force.
				_ = k.call("DELETE", c.path("pods", p.Metadata.Name), fmt.Sprintf(`{"gracePeriodSeconds": 0, "preconditions": {"uid": %q}}`, p.Metadata.UID), nil)
			})
		}
	})
}

// run runs the container until its pod is deleted. Where a kubelet would restart or kill the
// container, run returns an error: no scenario should need that. Only the pod of a Job may fail.
func (c *container) run() error {
	for c.isBroken() || c.syncVolumes() != nil || c.readSecrets() != nil {
		if !sleep(c.wanted, time.Second) {
			return nil
		}
	}
	if err := c.start(); err != nil {
		return err
	}
	var group sync.WaitGroup
	defer group.Wait()
	defer c.kill()
	defer c.process.Kill()
	context.AfterFunc(c.exists, c.process.Kill)
	group.Go(c.runProbes)
	group.Go(func() {
		for sleep(c.wanted, 5*time.Second) {
			_ = c.syncVolumes() // the old files remain
		}
	})
	select {
	case <-c.wanted.Done():
	case <-c.process.Done():
		failed, job := c.process.ExitCode() != 0, c.Metadata.Labels["job-name"] != ""
		if c.wanted.Err() == nil && (c.Spec.RestartPolicy != "Never" || failed && !job) {
			return fmt.Errorf("ended by itself with code %d", c.process.ExitCode())
		}
		c.report(map[bool]string{true: "Failed", false: "Succeeded"}[failed], false)
		<-c.wanted.Done()
		return nil
	}
	hook := seconds(c.spec.Lifecycle.PreStop.Sleep.Seconds)
	sleep(c.exists, hook)
	if err := c.process.Stop(seconds(c.Spec.TerminationGracePeriodSeconds) - hook); err != nil {
		return err
	}
	if code := c.process.ExitCode(); code > 0 && c.exists.Err() == nil {
		return fmt.Errorf("stopped with code %d", code)
	}
	return nil
}

func (c *container) isBroken() bool {
	_, broken := c.k.broken.Load(c.Metadata.Namespace + "/" + c.Metadata.Name)
	return broken
}

func (c *container) runProbes() {
	if c.spec.StartupProbe == nil {
		return
	}
	c.report("Running", false)
	if !c.await(c.spec.StartupProbe, true) {
		return
	}
	c.k.group.Go(func() {
		if c.await(c.spec.LivenessProbe, false) {
			c.process.Kill()
		}
	})
	for ready := true; c.await(c.spec.ReadinessProbe, ready); ready = !ready {
		c.report("Running", ready)
	}
}

// await repeats a probe until it has the wanted result. It returns false if the pod is
// deleted first.
func (c *container) await(p *probe, success bool) bool {
	url := ""
	for _, port := range c.spec.Ports {
		if port.Name == p.HTTPGet.Port {
			url = fmt.Sprintf("http://%s:%d%s", c.ip, port.ContainerPort, p.HTTPGet.Path)
		}
	}
	client := &http.Client{Timeout: seconds(p.TimeoutSeconds)}
	for failures := 0; c.wanted.Err() == nil; sleep(c.wanted, seconds(p.PeriodSeconds)) {
		failures++
		if body, err := testkube.Request(c.wanted, client, "GET", url, "", nil); err == nil && testkube.Decode(body, nil) == nil {
			failures = 0
		}
		if success && failures == 0 || !success && failures >= p.FailureThreshold {
			return true
		}
	}
	return false
}

// report sets the status of the pod.
func (c *container) report(phase string, ready bool) {
	patch := fmt.Sprintf(`{"metadata": {"uid": %q}, "status": {"phase": %q, "podIP": %q, "conditions": [{"type": "Ready", "status": %q, "lastTransitionTime": %q}]}}`,
		c.Metadata.UID, phase, c.ip, map[bool]string{true: "True", false: "False"}[ready], time.Now().Format(time.RFC3339))
	for c.k.call("PATCH", c.path("pods", c.Metadata.Name)+"/status", patch, nil) != nil && c.wanted.Err() == nil {
		sleep(c.wanted, time.Second)
	}
}
