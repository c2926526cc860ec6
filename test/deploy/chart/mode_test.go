//go:build deploy && linux

package chart

import (
	"regexp"
	"strings"
	"testing"
)

// The "from" of the NetworkPolicy's rule for clients.
const (
	everybody     = ""
	sameNamespace = `[{"podSelector":{}}]`
)

func TestModeChoosesNamesAndAccess(t *testing.T) {
	chart := emptyParent(t, chartDir)
	for _, c := range []struct {
		values, name     string
		password, closed bool
	}{
		{"mode=bitnami", "app-etcd", true, false},
		{"mode=bitnami fullnameOverride=store", "store", true, false},
		{"mode=bitnami service.type=LoadBalancer auth.rbac.create=false", "app-etcd", false, false},
		{"mode=bitnami networkPolicy.clientsFrom[0].podSelector.matchLabels.a=b", "app-etcd", true, true},
		{"mode=bitnami-namespace", "app-etcd", true, true},
		{"mode=bitnami-namespace networkPolicy.allowExternal=true", "app-etcd", true, false},
		{"mode=muster replicaCount=3", "app-muster", false, true},
		{"mode=muster auth.rbac.create=true", "app-muster", true, true},
		{"mode= nameOverride=muster replicaCount=3", "app-muster", false, true},
	} {
		out, err := renderParent(chart, c.values)
		check(t, err)
		name := strings.Contains(out, "serviceName: "+c.name+"-headless")
		password := strings.Contains(out, "--root-password-file")
		closed := strings.Count(out, "      from:") == 2 // the first rule is for the members
		if !name || password != c.password || closed != c.closed {
			t.Errorf("%s: right name %t, password %t, closed %t", c.values, name, password, closed)
		}
	}
}

// `helm template` can't see a running release, and other names would give it new, empty volumes.
func TestRefusalNamesTheModeThatKeepsARelease(t *testing.T) {
	released := releasedChart(t, "0235ff49")
	before, after := emptyParent(t, released), emptyParent(t, chartDir)
	advice := regexp.MustCompile(`set etcd\.(mode=\S+) to keep`)
	// A generated password, the version and two flags differ, and earlier charts recorded no mode.
	other := regexp.MustCompile(
		`(?m)^.*(etcd-root-password:|image:|checksum/pod-template:|muster/mode:|--allow-unauthenticated|--stop-writes).*\n`)
	for _, values := range []string{
		"enabled=true", "fullnameOverride=store", "auth.rbac.rootPassword=p", "auth.rbac.create=true", "replicaCount=1",
		"networkPolicy.allowExternal=false", "service.type=LoadBalancer logLevel=info", "migration.step=switch",
	} {
		want := run(t, "", "helm", "template", "app", before, "--set", "etcd."+strings.ReplaceAll(values, " ", ",etcd."))
		refusal, _ := renderParent(after, values+" mode=")
		mode := advice.FindStringSubmatch(refusal)
		if mode == nil {
			t.Errorf("%s: the chart doesn't ask for the mode", values)
			continue
		}
		got, err := renderParent(after, values+" "+mode[1])
		check(t, err)
		if other.ReplaceAllString(got, "") != other.ReplaceAllString(want, "") {
			t.Errorf("%s %s: got\n%s\nwant\n%s", values, mode[1], got, want)
		}
	}
}

func TestChartWithoutAParentAsksForTheModeOnlyInDoubt(t *testing.T) {
	for values, asks := range map[string]bool{
		"fullnameOverride=etcd":     true,
		"replicaCount=3":            true,
		"service.type=LoadBalancer": true,
		"fullnameOverride=store":    false,
		"auth.rbac.create=true":     false,
		"service.type=LoadBalancer,networkPolicy.allowExternal=true": false,
	} {
		out, err := try("", "helm", "template", chartDir, "--set", open+","+values)
		if (err != nil) != asks || strings.Contains(out, "set mode,") != asks {
			t.Errorf("%s: got error %v", values, err)
		}
	}
}

// checkClients checks that the release has the named NetworkPolicy and StatefulSet, and which clients it admits.
func (a *app) checkClients(name, want string) {
	a.t.Helper()
	a.kubectl("get statefulset " + name)
	if got := a.kubectl("get networkpolicy " + name + " -o jsonpath={.spec.ingress[-2].from}"); got != want {
		a.t.Errorf("the clients are %q, want %q", got, want)
	}
}

func releasedReplacement(t *testing.T, r *release) {
	a := &app{release: r, chart: emptyParent(t, releasedChart(t, "0235ff49"))}
	a.helm("replicaCount=0")
	a.chart = emptyParent(t, chartDir)
	run(t, "", "helm", "upgrade", "app", a.chart, "-n", r.namespace, serverValidates, "--reuse-values")
	a.checkClients("app-etcd", sameNamespace)
	a.refused("replicas=0 mode=bitnami", "set etcd.mode=bitnami-namespace")
	a.refused("replicas=0 mode=muster", "set etcd.mode=bitnami-namespace")
	a.helm("replicas=0")
	a.checkClients("app-etcd", sameNamespace)
	a.helm("replicas=0 networkPolicy.allowExternal=true")
	a.checkClients("app-etcd", everybody)
}

func installedMode(t *testing.T, r *release) {
	a := &app{release: r, chart: emptyParent(t, chartDir)}
	a.refused("replicas=0", "set etcd.mode,")
	a.helm("replicas=0 mode=bitnami")
	a.helm("replicas=0")
	a.checkClients("app-etcd", everybody)
	a.refused("replicas=0 mode=muster", "set etcd.mode=bitnami.")

	run(t, "", "helm", "uninstall", "app", "-n", r.namespace)
	a.always = open
	a.helm("replicas=0 mode=muster")
	a.helm("replicaCount=0")
	a.checkClients("app-muster", sameNamespace)
	a.refused("replicas=0 mode=bitnami", "set etcd.mode=muster")
}

func accessDuringAMove(t *testing.T, r *release) {
	a := newApp(r, "gateway", "testdata/etcd")
	a.helm("replicaCount=0")
	a.chart = parentWith(t, "gateway", chartDir)
	a.always = open
	const follow = "replicaCount=0 migration.step=follow "
	policy := func(name, rule string) {
		run(t, `{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "`+name+`"},
			"spec": {"podSelector": {}, "ingress": [`+rule+`]}}`, "kubectl", "-n", r.namespace, "apply", "-f", "-")
	}
	const closed = "networkPolicy.allowExternal=false"
	a.refused(follow+closed, "etcd admits all clients")
	policy("deny", "")
	a.refused(follow, "the NetworkPolicy deny may limit")
	policy("app-etcd", `{"ports": [{"port": 2379}], "from": `+sameNamespace+`}`)
	a.refused(follow, "admits only some clients")
	policy("app-etcd", `{"ports": [{"port": 2379}]}`)
	a.refused(follow+closed, "etcd admits all clients")
}
