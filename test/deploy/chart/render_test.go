//go:build deploy && linux

package chart

import (
	"flag"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster"
)

var update = flag.Bool("update", false, "write the generated files instead of comparing them")

const manifestsHeader = `# A muster cluster of three members in the namespace "muster". See docs/operate/deployment/helm.md.
# Generated from contrib/helm/muster by "make manifests".
apiVersion: v1
kind: Namespace
metadata:
  name: muster
  labels:
    pod-security.kubernetes.io/enforce: restricted
`

func TestGeneratedFilesAreCurrent(t *testing.T) {
	generate := func(file, want string) {
		if *update {
			check(t, os.WriteFile(file, []byte(want), 0o644))
		} else if read(t, file) != want {
			t.Errorf("%s is out of date; run make manifests", file)
		}
	}
	version := regexp.MustCompile(`(?m)^(version|appVersion): .*$`)
	generate(chartDir+"/Chart.yaml", version.ReplaceAllString(read(t, chartDir+"/Chart.yaml"), "$1: "+muster.Version))
	generate(chartDir+"/values.schema.json", admitBitnamiValues(t, read(t, chartDir+"/values.schema.json")))
	rendered := run(t, "", "helm", "template", "muster", chartDir, "--namespace=muster")
	// Versions of helm differ in the empty lines that they print.
	generate(manifests, manifestsHeader+regexp.MustCompile(`(?m)^(# Source: .*)?\n`).ReplaceAllString(rendered, ""))
	for _, name := range []string{"alerts.yaml", "dashboard.json"} {
		generate(chartDir+"/files/"+name, read(t, root+"/contrib/monitoring/"+name))
	}
}

// admitBitnamiValues updates the patterns by which the schema admits the keys of files/bitnami.yaml.
// The templates check these keys.
func admitBitnamiValues(t *testing.T, schema string) string {
	var table struct{ Values map[string]any }
	check(t, yaml.Unmarshal([]byte(read(t, chartDir+"/files/bitnami.yaml")), &table))
	pattern := regexp.MustCompile(`"\^\(.*\)\$"(: \{"description": "Bitnami's values(?: for (\w+))?")`)
	return pattern.ReplaceAllStringFunc(schema, func(old string) string {
		m, rules := pattern.FindStringSubmatch(old), table.Values
		if m[2] != "" {
			rules = rules[m[2]].(map[string]any)
		}
		return `"^(` + strings.Join(slices.Sorted(maps.Keys(rules)), "|") + `)$"` + m[1]
	})
}

func TestLint(t *testing.T) {
	run(t, "", "helm", "lint", "--strict", chartDir, "--values=testdata/everything.yaml")
}

func TestWrongValuesAreRefused(t *testing.T) {
	for values, want := range map[string]string{
		"replicas=2":                              "use 1 or 3",
		"replicas=-1":                             "replicas",
		"replicaCont=5":                           "replicaCont",
		"tls.clientAuth=true":                     "tls.enabled",
		"token.existingSecret=a":                  "without token.enabled",
		"config.token-file=a":                     "config.token-file",
		"token.enabled=true,token.extraPort=2380": "choose another",
		"token.enabled=true,token.plainClients=true,tls.enabled=true":          "can't be used with tls.enabled",
		"token.enabled=true,extraEnv[0].name=MUSTER_TOKEN":                     "token.existingSecret",
		"token.enabled=true,fullnameOverride=a,token.existingSecret=a-cluster": "belongs to the chart",
		"config.single=true": "config.single",
		"monitoring.podMonitor.enabled=true,monitoring.serviceMonitor.enabled=true": "scraped twice",
	} {
		if out, err := try("", "helm", "template", chartDir, "--set", values); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: got error %v, want one about %q", values, err, want)
		}
	}
}

func TestValuesAreRenderedExactly(t *testing.T) {
	out := run(t, "", "helm", "template", "db", chartDir, "--namespace=shop", "--values=testdata/everything.yaml")
	for _, want := range []string{
		`"--quota-backend-bytes=8589934592"`,
		`"--cors=https://a.example,https://b.example"`,
		`"--zone=a: \"b\" #$$(POD_NAME)"`,
		`job="muster/shop/db-muster"`,
		`$labels.instance`,
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the manifests don't contain %s", want)
		}
	}
	if strings.Contains(out, `job=~".*muster.*"`) {
		t.Error("an alert is not limited to the job of the release")
	}
}

// Tools such as Argo CD render the chart again and again, and apply each difference.
func TestTokenIsNotRendered(t *testing.T) {
	render := func() string {
		return run(t, "", "helm", "template", "muster", chartDir, "--set", "token.enabled=true")
	}
	if first := render(); first != render() || strings.Contains(first, "muster1-") {
		t.Errorf("the manifests contain a token, or differ each time:\n%s", first)
	}
}
