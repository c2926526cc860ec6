package statefulset

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/network/certs"
)

const (
	serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"
	requestTimeout    = 5 * time.Second
)

var (
	errConflict  = errors.New("the object was changed at the same time")
	errForbidden = errors.New("this pod may not use the object")
	errNotFound  = errors.New("the object does not exist")
)

// api is a client of the Kubernetes API that uses the pod's service account.
type api struct {
	client    *http.Client
	url       string
	namespace string
	tokenFile string // read for each request, because the kubelet renews the token

	shifted atomic.Bool // the ordinals did not start at 0 when they were last read
}

// newAPI returns a client that uses the files of the service account in dir.
func newAPI(env map[string]string, dir string) (*api, error) {
	host, port := env["KUBERNETES_SERVICE_HOST"], env["KUBERNETES_SERVICE_PORT"]
	if host == "" || port == "" {
		return nil, errors.New("this process doesn't run in a pod: KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set")
	}
	namespace, err := os.ReadFile(filepath.Join(dir, "namespace"))
	if err != nil {
		return nil, fmt.Errorf("the pod's service account must be mounted: %w", err)
	}
	roots, err := certs.ReadPool(filepath.Join(dir, "ca.crt"))
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, IdleConnTimeout: 5 * pollInterval}
	return &api{
		client:    &http.Client{Transport: transport, Timeout: requestTimeout},
		url:       "https://" + net.JoinHostPort(host, port),
		namespace: strings.TrimSpace(string(namespace)),
		tokenFile: filepath.Join(dir, "token"),
	}, nil
}

// ordinals is the range of pods that a StatefulSet should have.
type ordinals struct{ start, replicas int }

func (o ordinals) contains(n int) bool { return o.start <= n && n < o.start+o.replicas }

// ordinals returns the range of pods that a StatefulSet should have, which is empty if the set is being deleted.
func (a *api) ordinals(ctx context.Context, name string) (ordinals, error) {
	var set struct {
		Metadata struct{ DeletionTimestamp string }
		Spec     struct {
			Replicas int
			Ordinals struct{ Start int }
		}
	}
	path := "/apis/apps/v1/namespaces/" + a.namespace + "/statefulsets/" + name
	err := a.do(ctx, http.MethodGet, path, nil, &set)
	// Older Helm charts allow reading only the StatefulSet's /scale subresource, so fall back to that. It omits the
	// start ordinal, so 0 is assumed. Don't fall back if the start is known to be nonzero, or the wrong members would
	// be removed.
	if errors.Is(err, errForbidden) && !a.shifted.Load() {
		err = a.do(ctx, http.MethodGet, path+"/scale", nil, &set)
	}
	if err != nil || set.Metadata.DeletionTimestamp != "" {
		return ordinals{}, err
	}
	a.shifted.Store(set.Spec.Ordinals.Start != 0)
	return ordinals{set.Spec.Ordinals.Start, set.Spec.Replicas}, nil
}

// podState is what Kubernetes knows about the pod of another member.
type podState struct{ unready, terminating bool }

// podState returns the state of a pod. A pod that can't be read counts as unready. But if the RBAC Role forbids reading
// the pod, as in earlier Helm charts, podState returns the zero value.
func (a *api) podState(ctx context.Context, name string) podState {
	type condition struct{ Type, Status string }
	var pod struct {
		Metadata struct{ DeletionTimestamp string }
		Status   struct{ Conditions []condition }
	}
	if err := a.do(ctx, http.MethodGet, "/api/v1/namespaces/"+a.namespace+"/pods/"+name, nil, &pod); err != nil {
		return podState{unready: !errors.Is(err, errForbidden)}
	}
	return podState{
		unready:     !slices.Contains(pod.Status.Conditions, condition{"Ready", "True"}),
		terminating: pod.Metadata.DeletionTimestamp != "",
	}
}

// nodeLabel returns the value of a label of a Kubernetes node, or "" if it is not set.
func (a *api) nodeLabel(ctx context.Context, name, label string) (string, error) {
	var node struct {
		Metadata struct{ Labels map[string]string }
	}
	err := a.do(ctx, http.MethodGet, "/api/v1/nodes/"+name, nil, &node)
	return node.Metadata.Labels[label], err
}

// do sends a request and decodes the response into out. patch is a JSON merge patch, or nil.
func (a *api) do(ctx context.Context, method, path string, patch []byte, out any) error {
	token, err := os.ReadFile(a.tokenFile)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, method, a.url+path, bytes.NewReader(patch))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	req.Header.Set("Content-Type", "application/merge-patch+json")
	req.Header.Set("User-Agent", "muster")
	resp, err := a.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return json.NewDecoder(resp.Body).Decode(out)
	}
	var status struct{ Message string }
	_ = json.NewDecoder(resp.Body).Decode(&status) // the HTTP status is enough otherwise
	err = fmt.Errorf("%s %s: %s", method, path, cmp.Or(status.Message, resp.Status))
	switch resp.StatusCode {
	case http.StatusConflict:
		return fmt.Errorf("%w: %w", errConflict, err)
	case http.StatusForbidden:
		return fmt.Errorf("%w: %w", errForbidden, err)
	case http.StatusNotFound:
		return fmt.Errorf("%w: %w", errNotFound, err)
	}
	return err
}
