//go:build deploy

// Package monitoring tests the files in contrib/monitoring, and the metrics that etcd's
// dashboard and alerts need, with a real Prometheus. The tests have the build tag deploy,
// and need prometheus and promtool on the PATH.
package monitoring

import (
	"image"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const (
	root          = "../../../"
	alertsFile    = root + "contrib/monitoring/alerts.yaml"
	dashboardFile = root + "contrib/monitoring/dashboard.json"
	configFile    = root + "contrib/monitoring/prometheus.yaml"
	casesFile     = "testdata/alerts_test.yaml"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	check(t, err)
	return string(b)
}

// decode reads a YAML or JSON file into v.
func decode(t *testing.T, path string, v any) {
	t.Helper()
	check(t, yaml.Unmarshal([]byte(read(t, path)), v))
}

// tool returns the path of a program that comes with Prometheus.
func tool(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Fatalf("%v; install Prometheus, for example Debian's package prometheus", err)
	}
	return path
}

type rule struct {
	Alert, Expr         string
	Labels, Annotations map[string]string
}

type panel struct {
	ID      int
	Title   string
	GridPos struct{ X, Y, W, H int } `yaml:"gridPos"`
	Targets []struct {
		Expr   string
		Legend string `yaml:"legendFormat"`
	}
	Panels []panel // of a row
}

// contents holds the rules of a Prometheus rule file, or the panels and variables of a
// Grafana dashboard.
type contents struct {
	rules     []rule
	panels    []panel
	variables []string // their queries
}

func load(t *testing.T, paths ...string) (c contents) {
	t.Helper()
	for _, path := range paths {
		var file struct {
			Groups       []struct{ Rules []rule }
			Panels, Rows []panel
			Templating   struct{ List []struct{ Query any } }
		}
		decode(t, path, &file)
		if len(file.Groups)+len(file.Panels)+len(file.Rows) == 0 {
			t.Fatalf("%s has neither rules nor panels", path)
		}
		for _, g := range file.Groups {
			c.rules = append(c.rules, g.Rules...)
		}
		for _, p := range append(file.Panels, file.Rows...) {
			c.panels = append(append(c.panels, p), p.Panels...)
		}
		for _, v := range file.Templating.List {
			if q, ok := v.Query.(string); ok {
				c.variables = append(c.variables, q)
			}
		}
	}
	return c
}

// selector matches a series selector with labels in a query.
var selector = regexp.MustCompile(`\w+\{[^}]*\}`)

// selectors returns the series selectors of all rules, panels and variables.
func (c contents) selectors() []string {
	queries := slices.Clone(c.variables)
	for _, r := range c.rules {
		queries = append(queries, r.Expr)
	}
	for _, p := range c.panels {
		for _, target := range p.Targets {
			queries = append(queries, target.Expr)
		}
	}
	return selector.FindAllString(strings.Join(queries, "\n"), -1)
}

func TestPromtool(t *testing.T) {
	for _, args := range [][]string{{"check", "config", configFile}, {"check", "rules", alertsFile}, {"test", "rules", casesFile}} {
		if out, err := exec.CommandContext(t.Context(), tool(t, "promtool"), args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
}

func TestEveryAlertHasTestCases(t *testing.T) {
	var cases struct {
		Tests []struct {
			Checks []struct {
				Alertname string
				Expected  []any `yaml:"exp_alerts"`
			} `yaml:"alert_rule_test"`
		}
	}
	decode(t, casesFile, &cases)
	fires, silent := map[string]bool{}, map[string]bool{}
	for _, test := range cases.Tests {
		for _, c := range test.Checks {
			if len(c.Expected) > 0 {
				fires[c.Alertname] = true
			} else {
				silent[c.Alertname] = true
			}
		}
	}
	for _, r := range load(t, alertsFile).rules {
		if !fires[r.Alert] || !silent[r.Alert] {
			t.Errorf("%s needs a case in which %s fires, and one in which it does not", casesFile, r.Alert)
		}
	}
}

func TestEveryAlertIsDocumented(t *testing.T) {
	page := read(t, root+"docs/reference/alerts.md")
	for _, r := range load(t, alertsFile).rules {
		for _, name := range []string{"summary", "description", "runbook"} {
			if r.Annotations[name] == "" {
				t.Errorf("%s has no %s", r.Alert, name)
			}
		}
		if row := "| `" + r.Alert + "` | " + r.Labels["severity"] + " |"; !strings.Contains(page, row) {
			t.Errorf("docs/reference/alerts.md lacks the row %s", row)
		}
	}
}

// reasonCodes matches the part of a selector of muster_why that names codes.
var reasonCodes = regexp.MustCompile(`, code=~?"([^"]*)"`)

// A series of muster_why exists only while its reason applies, so no query would notice a
// misspelled code.
func TestAlertsUseKnownReasons(t *testing.T) {
	page := read(t, root+"docs/reference/why.md")
	for _, m := range reasonCodes.FindAllStringSubmatch(read(t, alertsFile), -1) {
		for code := range strings.SplitSeq(m[1], "|") {
			if !strings.Contains(page, "\n- `"+code+"` (") {
				t.Errorf("%s is not a code in docs/reference/why.md", code)
			}
		}
	}
}

func TestQueriesKeepClustersApart(t *testing.T) {
	c := load(t, alertsFile, dashboardFile)
	aggregation := regexp.MustCompile(`\b(?:sum|min|max|avg|count|group)\b(.*)`)
	for _, r := range c.rules {
		for _, m := range aggregation.FindAllStringSubmatch(r.Expr, -1) {
			if !strings.HasPrefix(m[1], " by (cluster, namespace, job") {
				t.Errorf("%s aggregates over several clusters: %s", r.Alert, m[0])
			}
		}
	}
	for _, p := range c.panels {
		for _, target := range p.Targets {
			for _, s := range selector.FindAllString(target.Expr, -1) {
				if !strings.Contains(s, `job="$job", namespace="$namespace", cluster="$cluster"`) {
					t.Errorf("panel %q selects several clusters: %s", p.Title, s)
				}
			}
		}
	}
}

func TestPanelsDoNotOverlap(t *testing.T) {
	area := func(p panel) image.Rectangle {
		g := p.GridPos
		return image.Rect(g.X, g.Y, g.X+g.W, g.Y+g.H)
	}
	panels := load(t, dashboardFile).panels
	for i, p := range panels {
		if area(p).Empty() || area(p).Max.X > 24 {
			t.Errorf("panel %q is at %v, outside Grafana's grid", p.Title, area(p))
		}
		for _, other := range panels[:i] {
			if p.ID == other.ID || area(p).Overlaps(area(other)) {
				t.Errorf("panels %q and %q overlap or have the same ID", p.Title, other.Title)
			}
		}
	}
}
