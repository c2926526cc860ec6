//go:build deploy

package monitoring

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/model"

	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// The values that Grafana gives the variables of muster's dashboard and of etcd's.
var (
	musterVariables = strings.NewReplacer("$job", "muster-etcd", "$namespace", "", "$cluster", "", "$__rate_interval", "5m")
	etcdVariables   = strings.NewReplacer("$cluster", "muster-etcd", "$__rate_interval", "5m")
)

// firing selects the firing alerts, except those that a busy or full test machine can
// cause by itself.
const firing = `ALERTS{alertname!~".*Slow|.*Durations|.*LeaderChanges|MusterDiskSpaceLow|MusterRequestsFailing|.*FailedGRPCRequests"}`

// cluster is three members that use every feature with metrics of its own.
type cluster struct {
	backups string // the directory
	ca      *testcert.Authority
	cert    testcert.Pair
	members []*testproc.Member
	metrics []string // the members' addresses for Prometheus
}

func startCluster(t *testing.T) *cluster {
	c := &cluster{backups: t.TempDir(), ca: testcert.New(t, "ca"), metrics: loopback.Addrs(t, 3)}
	c.cert = c.ca.Issue("member", -time.Hour, 30*24*time.Hour)
	program := filepath.Join(t.TempDir(), "muster")
	check(t, testproc.Build(t.Context(), root, program, "./cmd/muster"))
	c.members = testproc.Founders(t, 3, testproc.Config{
		Program: program,
		PeerTLS: &testproc.TLSFiles{CA: c.ca.File, Cert: c.cert.Cert, Key: c.cert.Key},
		Flags: []string{
			"--metrics", "extensive", "--quota-backend-bytes", "8000000000",
			"--audit-log", os.DevNull, "--backup-to", c.backups, "--zone", "east",
		},
	}).Members
	for i, m := range c.members {
		m.Flags = append(m.Flags, "--listen-metrics", c.metrics[i])
		check(t, m.Start())
	}
	return c
}

// sendRequests writes to and reads from the first member until the test ends.
func (c *cluster) sendRequests(t *testing.T) {
	var sender sync.WaitGroup
	t.Cleanup(sender.Wait)
	sender.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(200 * time.Millisecond) {
			for _, method := range []string{"put", "range"} {
				if resp, err := client.Post("http://"+c.members[0].Client+"/v3/kv/"+method, "application/json", strings.NewReader(`{"key":"YQ=="}`)); err == nil {
					resp.Body.Close()
				}
			}
		}
	})
}

// checkQueries checks that every selector and every panel in c finds series.
func checkQueries(t *testing.T, p *prometheus, c contents, variables *strings.Replacer) {
	for _, s := range c.selectors() {
		p.finds(t, variables.Replace(reasonCodes.ReplaceAllString(s, ""))) // see TestAlertsUseKnownReasons
	}
	for _, panel := range c.panels {
		for _, target := range panel.Targets {
			p.finds(t, variables.Replace(target.Expr))
		}
	}
}

// checkLegends checks that the series of muster's panels have the labels that their legends show.
func checkLegends(t *testing.T, p *prometheus, panels []panel) {
	label := regexp.MustCompile(`\{\{(\w+)\}\}`)
	for _, panel := range panels {
		for _, target := range panel.Targets {
			series := p.finds(t, musterVariables.Replace(target.Expr))[0].Metric
			for _, m := range label.FindAllStringSubmatch(target.Legend, -1) {
				if series[model.LabelName(m[1])] == "" {
					t.Errorf("panel %q: %v has no label %s", panel.Title, series, m[1])
				}
			}
		}
	}
}

func TestAlertsAndDashboardsFollowTheCluster(t *testing.T) {
	ours, etcds := load(t, alertsFile, dashboardFile), loadEtcdFiles(t)
	c := startCluster(t)
	p := startPrometheus(t, c.metrics, slices.Concat(ours.rules, etcds.rules))
	shows := func(title string, value int) {
		t.Helper()
		i := slices.IndexFunc(ours.panels, func(p panel) bool { return p.Title == title })
		p.finds(t, fmt.Sprintf("(%s) == %d", musterVariables.Replace(ours.panels[i].Targets[0].Expr), value))
	}
	etcdFires := func(alert string) {
		t.Helper()
		if len(etcds.rules) > 0 {
			p.finds(t, fmt.Sprintf("ALERTS{alertname=%q}", alert))
		}
	}

	t.Log("a healthy cluster fires no alert")
	p.finds(t, "sum(etcd_server_has_leader) == 3")
	resp, err := client.Post("http://"+c.members[0].Client+"/v1/quotas?prefix=a&keys=10", "application/json", nil)
	check(t, err)
	resp.Body.Close()
	policy := strings.NewReader(`{"settings":{"voter-zones":"east"}}`)
	resp, err = client.Post("http://"+c.members[0].Client+"/v1/policy", "application/json", policy)
	check(t, err)
	resp.Body.Close()
	c.sendRequests(t)
	p.finds(t, "min(increase(etcd_mvcc_put_total[5m])) > 20")
	p.finds(t, "count(muster_backup_last_full_bytes) == 3")
	checkEtcdSeries(t, p)
	shows("Members down", 0)
	shows("Failures tolerated", 1)
	p.findsNothing(t, firing)

	t.Log("one member is killed")
	c.members[2].Kill()
	p.finds(t, `ALERTS{alertname="MusterMemberDown", name="n3"}`)
	p.finds(t, fmt.Sprintf(`ALERTS{alertname="MusterScrapeFailing", instance=%q}`, c.metrics[2]))
	p.finds(t, `ALERTS{alertname="MusterQuorumAtRisk"}`)
	p.findsNothing(t, `ALERTS{alertname=~"MusterNoLeader|MusterClusterDown"}`)
	p.finds(t, `muster_peer_lag_entries{name="n3"} > 5`)
	p.finds(t, "rate(etcd_network_peer_sent_failures_total[2m]) > 0.01") // etcd's sign of a member that is down
	etcdFires("etcdMembersDown")
	shows("Members down", 1)
	shows("Failures tolerated", 0)

	t.Log("every query finds series, now that there are alerts and reasons")
	checkQueries(t, p, ours, musterVariables)
	checkLegends(t, p, ours.panels)
	checkQueries(t, p, etcds, etcdVariables)

	t.Log("the quorum is lost")
	c.members[1].Kill()
	p.finds(t, `ALERTS{alertname="MusterNoLeader"}`)
	etcdFires("etcdNoLeader")
	etcdFires("etcdInsufficientMembers")

	t.Log("the alerts end when the members are back")
	check(t, c.members[1].Start())
	check(t, c.members[2].Start())
	shows("Failures tolerated", 1)
	p.findsNothing(t, firing)

	t.Log("a certificate is about to expire")
	c.ca.Renew(c.cert, "member", -time.Hour, 24*time.Hour)
	p.finds(t, `ALERTS{alertname="MusterCertificateExpiring", flag="peer-tls-cert"}`)

	t.Log("the directory of the backups is gone")
	check(t, os.Rename(c.backups, c.backups+".gone"))
	p.finds(t, `ALERTS{alertname="MusterBackupFailing"}`)

	t.Log("all members are killed")
	for _, m := range c.members {
		m.Kill()
	}
	p.finds(t, `ALERTS{alertname="MusterClusterDown"}`)
	for _, problem := range []string{"Evaluating rule failed", "Expanding alert template failed"} {
		if strings.Contains(p.Output(), problem) {
			t.Errorf("Prometheus logged %q:\n%s", problem, p.Output())
		}
	}
}
