// Package envtest runs controller-runtime's envtest with muster in the place of etcd.
package envtest

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-logr/logr"
	apiextensions "k8s.io/apiextensions-api/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

const patience = 2 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// buildEtcd returns the path of muster under the name etcd. It builds muster unless the Makefile has done so.
func buildEtcd(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "etcd")
	if built := os.Getenv("COMPAT_MUSTER"); built != "" {
		must(t, os.Symlink(built, path))
		return path
	}
	build := exec.Command("go", "-C", "../../../..", "build", "-ldflags=-w", "-o", path, "./cmd/muster")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build muster: %v\n%s", err, out)
	}
	return path
}

// findAPIServer returns the path of kube-apiserver, which .ci/install installs.
func findAPIServer(t *testing.T) string {
	path, err := exec.LookPath("kube-apiserver")
	if err != nil && os.Getenv("MUSTER_REQUIRE_CLIENTS") == "" {
		t.Skip(err)
	}
	must(t, err)
	return path
}

var widgets = &apiextensions.CustomResourceDefinition{
	ObjectMeta: metav1.ObjectMeta{Name: "widgets.example.com"},
	Spec: apiextensions.CustomResourceDefinitionSpec{
		Group: "example.com",
		Scope: apiextensions.NamespaceScoped,
		Names: apiextensions.CustomResourceDefinitionNames{Plural: "widgets", Kind: "Widget"},
		Versions: []apiextensions.CustomResourceDefinitionVersion{{
			Name:    "v1",
			Served:  true,
			Storage: true,
			Schema: &apiextensions.CustomResourceValidation{
				OpenAPIV3Schema: &apiextensions.JSONSchemaProps{Type: "object", XPreserveUnknownFields: new(true)},
			},
		}},
	},
}

func newWidget(color string) *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "example.com/v1",
		"kind":       "Widget",
		"metadata":   map[string]any{"namespace": "default", "name": "w"},
		"color":      color,
	}}
}

func TestEnvtest(t *testing.T) {
	log.SetLogger(logr.Discard())
	t.Setenv("TEST_ASSET_KUBE_APISERVER", findAPIServer(t))
	t.Setenv("TEST_ASSET_ETCD", buildEtcd(t))

	t.Run("custom resources", func(t *testing.T) {
		var output bytes.Buffer
		etcd := &envtest.Etcd{Out: &output, Err: &output}
		env := &envtest.Environment{
			CRDs:                     []*apiextensions.CustomResourceDefinition{widgets},
			CRDInstallOptions:        envtest.CRDInstallOptions{MaxTime: patience},
			ControlPlane:             envtest.ControlPlane{Etcd: etcd},
			ControlPlaneStartTimeout: patience,
			ControlPlaneStopTimeout:  patience,
		}
		t.Cleanup(func() {
			must(t, env.Stop()) // it fails if a process must be killed
			checkOutput(t, output.String(), "--unsafe-no-fsync")
		})
		_, err := env.Start()
		must(t, err)
		watchWidget(t, env)
	})

	// Earlier releases of controller-runtime pass only these flags, and so do programs that set Etcd.Args.
	t.Run("earlier flags", func(t *testing.T) {
		var output bytes.Buffer
		//nolint:staticcheck // Args is deprecated, but programs still set it
		etcd := &envtest.Etcd{Out: &output, Err: &output, StartTimeout: patience, StopTimeout: patience, Args: []string{
			"--listen-peer-urls=http://localhost:0",
			"--advertise-client-urls={{ .URL.String }}",
			"--listen-client-urls={{ .URL.String }}",
			"--data-dir={{ .DataDir }}",
		}}
		t.Cleanup(func() {
			must(t, etcd.Stop())
			checkOutput(t, output.String(), "serving clients")
		})
		must(t, etcd.Start())
		resp, err := http.Post(etcd.URL.String()+"/v3/kv/put", "application/json", strings.NewReader(`{"key": "YQ=="}`))
		must(t, err)
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
			t.Errorf("a put after the start: %s: %s", resp.Status, body)
		}
	})
}

// checkOutput checks that the log is muster's, has the given text, and shows no wait, no error and a clean stop.
func checkOutput(t *testing.T, output, text string) {
	t.Helper()
	for _, want := range []string{"starting muster", text, `"event":"stopped"`} {
		if !strings.Contains(output, want) {
			t.Errorf("the log lacks %q", want)
		}
	}
	if strings.Contains(output, `"level":"error"`) || strings.Contains(output, "founds a cluster in a moment") {
		t.Error("the log has an error or a wait")
	}
	if t.Failed() || testing.Verbose() {
		t.Log(output)
	}
}

// watchWidget creates, updates and deletes a custom resource, and expects each change from a controller's cache.
func watchWidget(t *testing.T, env *envtest.Environment) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	informers, err := cache.New(env.Config, cache.Options{})
	must(t, err)
	running.Go(func() {
		if err := informers.Start(ctx); err != nil {
			t.Error(err)
		}
	})
	informer, err := informers.GetInformer(ctx, newWidget(""))
	must(t, err)
	events := make(chan string, 10)
	send := func(verb string, w any) {
		events <- verb + " " + w.(*unstructured.Unstructured).Object["color"].(string)
	}
	_, err = informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{
		AddFunc:    func(w any) { send("add", w) },
		UpdateFunc: func(_, w any) { send("update", w) },
		DeleteFunc: func(w any) { send("delete", w) },
	})
	must(t, err)
	expect := func(want string) {
		t.Helper()
		select {
		case got := <-events:
			if got != want {
				t.Fatalf("the cache got %q, want %q", got, want)
			}
		case <-ctx.Done():
			t.Fatalf("the cache didn't get %q", want)
		}
	}

	c, err := client.New(env.Config, client.Options{})
	must(t, err)
	w := newWidget("red")
	must(t, c.Create(ctx, w))
	expect("add red")
	stale := w.DeepCopy()
	w.Object["color"] = "blue"
	must(t, c.Update(ctx, w))
	expect("update blue")
	if err := c.Update(ctx, stale); !apierrors.IsConflict(err) {
		t.Errorf("an update of an old version returns %v", err)
	}
	must(t, c.Delete(ctx, w))
	expect("delete blue")
}
