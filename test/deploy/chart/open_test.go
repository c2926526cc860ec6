//go:build deploy && linux

package chart

import (
	"regexp"
	"strings"
	"testing"
)

// lastOpenChart is the commit of 0.6.0, whose chart installed an open cluster by default.
const lastOpenChart = "bc3079b5"

func TestOpenClientPortNeedsAChoice(t *testing.T) {
	for values, refused := range map[string]bool{
		"replicas=3":                                 true,
		"config.allow-unauthenticated=false":         true,
		"joinToken.existingSecret=a":                 true,
		"tls.enabled=true":                           true,
		"tls.enabled=true,token.enabled=true":        true, // the token does not protect a port with other certificates
		"mode=bitnami,auth.rbac.create=false":        true,
		"token.enabled=true":                         false,
		"token.enabled=true,token.plainClients=true": false,
		"tls.enabled=true,tls.clientAuth=true":       false,
		"auth.rbac.existingSecret=a":                 false,
		"mode=bitnami":                               false,
	} {
		out, err := try("", "helm", "template", chartDir, "--set", values)
		if (err != nil) != refused || err == nil && strings.Contains(out, "--allow-unauthenticated") {
			t.Errorf("%s: want refused=%t, and no open port; got %v", values, refused, err)
		}
		if !refused {
			continue
		}
		// Each line of the advice must work as it is typed.
		choices := regexp.MustCompile(`(?m)^ +--set .*`).FindAllString(out, -1)
		if len(choices) < 2 {
			t.Errorf("%s: the refusal offers no choice:\n%s", values, out)
		}
		for _, choice := range choices {
			out := run(t, "helm template "+chartDir+" --set "+values+choice, "sh", "-e")
			if strings.Contains(out, "--allow-unauthenticated=true") != strings.Contains(choice, open) {
				t.Errorf("%s%s: only %s may open the port", values, choice, open)
			}
		}
	}
}

func openRelease(t *testing.T, r *release) {
	run(t, "", "helm", "install", "muster", releasedChart(t, lastOpenChart), "-n", r.namespace, serverValidates)
	r.settle(3, 3)
	r.refused("replicas=3", "--set "+open)
	if n := len(r.containers()); n != 3 {
		t.Errorf("%d pods were started, want 3: a refused upgrade must restart none", n)
	}
	r.change(3, 3, func() { r.helm(open) })
	r.change(3, 3, func() { r.wipe("muster-1") })
	r.change(4, 3, func() { r.helm("replicas=4") })
	r.change(3, 3, func() { r.helm("replicas=3") })
}
