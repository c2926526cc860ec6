package kubeload

import (
	"encoding/json"
	"fmt"
	"testing"
)

// Both stores must get the same load, and each version must cause a rollout.
func TestDeploymentsDependOnlyOnAppAndVersion(t *testing.T) {
	seen := map[string]bool{}
	for i := range 100 {
		a, b := newApp(i/2), newApp(i/2)
		a.version, b.version = i%2, i%2
		if encode(a.deployment()) != encode(b.deployment()) {
			t.Errorf("version %d of %s changes between calls", a.version, a.name)
		}
		seen[encode(a.deployment()["spec"].(object))] = true
	}
	if len(seen) != 100 {
		t.Errorf("%d different specs, want 100", len(seen))
	}
}

// A store under which the control plane stalls would otherwise look cheap.
func TestUnfinishedWorkIsAnError(t *testing.T) {
	for name, c := range map[string]struct{ generation, replicas, available, started, finished int64 }{
		"complete":             {2, 3, 3, 6, 3},
		"rollout not begun":    {1, 3, 3, 6, 3},
		"old pod still runs":   {2, 4, 3, 6, 3},
		"new pod is not ready": {2, 3, 2, 6, 3},
		"pod never started":    {2, 3, 3, 5, 3},
		"pod is not deleted":   {2, 3, 3, 6, 2},
	} {
		var d deployment
		text := fmt.Appendf(nil, `{"metadata": {"name": "web"}, "spec": {"replicas": 3},
			"status": {"observedGeneration": %d, "replicas": %d, "updatedReplicas": 3, "availableReplicas": %d}}`,
			c.generation, c.replicas, c.available)
		if err := json.Unmarshal(text, &d); err != nil {
			t.Fatal(err)
		}
		l := &Load{apps: []*app{{name: "web", generation: 2}}, wantStarted: 6, wantFinished: 3}
		l.noteDeployment(d, false)
		l.started.Store(c.started)
		l.finished.Store(c.finished)
		if err := l.complete(); (err == nil) != (name == "complete") {
			t.Errorf("%s: got the error %v", name, err)
		}
	}
}
