package process

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Monitoring and scripts that were written for a release go on working: members
// serve each HTTP path and each metric that a release had, and commands print
// the same JSON fields.
func TestReleasedPathsAndMetrics(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 2)
	for _, m := range ms {
		m.start(showAll...)
	}
	ready(t, ms...)
	ms = append(ms, waiting(t, testproc.Muster(t)))
	for _, release := range releases() {
		want, err := os.ReadFile(filepath.Join(release, "http.txt"))
		if err != nil {
			t.Fatal(err)
		}
		var missing []string
		for end := time.Now().Add(patience); ; {
			have := describeHTTP(t, testproc.Muster(t), ms)
			missing = slices.DeleteFunc(strings.Split(strings.TrimSpace(string(want)), "\n"), func(line string) bool { return slices.Contains(have, line) })
			if len(missing) == 0 || time.Now().After(end) {
				break
			}
		}
		for _, line := range missing {
			t.Errorf("%s has %q, and this build doesn't", release, line)
		}
	}
}

// waiting starts a node that finds no cluster, and says so in its metrics.
func waiting(t *testing.T, program string) *member {
	t.Helper()
	m := newMember(t, "n0", "--join-only", "--seeds", newMember(t, "nobody").Peer)
	m.Program = program
	m.start(showAll...)
	eventually(t, m.Name+" waits", func() bool { return strings.Contains(m.why(), "no_cluster_found") })
	return m
}

// showAll are flags with which a member serves more paths and metrics.
var showAll = []string{"--metrics", "extensive", "--enable-pprof"}

// paths are the HTTP paths that members may serve. Those that a release serves
// are in its http.txt.
var paths = strings.Fields(`
	/health /metrics /version
	/livez /livez/process
	/readyz /readyz/not_stopping /readyz/data_corruption /readyz/serializable_read /readyz/linearizable_read
	/debug/pprof/ /debug/pprof/cmdline /debug/pprof/heap /debug/pprof/profile?seconds=1 /debug/pprof/symbol /debug/pprof/trace?seconds=0.1
	/v1/status /v1/why /v1/events /v1/plan /v1/policy /v1/members/n0/remove /v1/members/n0/promote /v1/leave /v1/transfer /v1/abandon-genesis
	/v1/disk /v1/migration /v1/migration/finish /v1/migration/abort /console /console/api/cluster
	/console/api/get /console/api/history /console/api/lease /console/api/list /console/api/session /console/api/sign-in /console/api/write
	/v1/approve /v1/migration/back
	/v1/backup /v1/backup/off /v1/backup/now /v1/backup/verify /v1/backup/dismiss /v1/backup/list /v1/backup/files /v1/backup/file
	/v1/trust /v1/trust/authorities /v1/trust/certificates /v1/trust/rotate /v1/trust/retire /v1/trust/tokens /v1/trust/tokens/0/revoke
	/v1/backup/hold /v1/backup/release /v1/backup/ship /v1/du /v1/quotas /v1/quotas/delete /v1/top
	/v1/trust/renew /v1/trust/certificates/revoke-all /v1/trust/certificates/0/revoke
	/v1/backup/save /v1/recover /v1/trust/certificates/limited /console/api/leases /console/api/locks
	/v3/auth/authenticate /v3/auth/disable /v3/auth/enable /v3/auth/status
	/v3/auth/role/add /v3/auth/role/delete /v3/auth/role/get /v3/auth/role/grant /v3/auth/role/list /v3/auth/role/revoke
	/v3/auth/user/add /v3/auth/user/changepw /v3/auth/user/delete /v3/auth/user/get /v3/auth/user/grant /v3/auth/user/list /v3/auth/user/revoke
	/v3/cluster/member/add /v3/cluster/member/list /v3/cluster/member/promote /v3/cluster/member/remove /v3/cluster/member/update
	/v3/kv/compaction /v3/kv/deleterange /v3/kv/put /v3/kv/range /v3/kv/txn /v3/kv/lease/leases /v3/kv/lease/revoke /v3/kv/lease/timetolive
	/v3/lease/grant /v3/lease/keepalive /v3/lease/leases /v3/lease/revoke /v3/lease/timetolive /v3/watch
	/v3/maintenance/alarm /v3/maintenance/defragment /v3/maintenance/downgrade /v3/maintenance/hash /v3/maintenance/hashkv
	/v3/maintenance/snapshot /v3/maintenance/status /v3/maintenance/transfer-leadership
	/v3/lock/lock /v3/lock/unlock
	/v3/election/campaign /v3/election/leader /v3/election/observe /v3/election/proclaim /v3/election/resign
	/v3beta/kv/range`)

// describeHTTP lists the paths and metrics of members that were started with
// showAll, and the JSON fields that some commands of the program print.
func describeHTTP(t *testing.T, program string, ms []*member) []string {
	t.Helper()
	var all []string
	for _, command := range [][]string{{"put", "k", "v"}, {"del", "k"}, {"snapshot", "save", filepath.Join(t.TempDir(), "snapshot")}} {
		out, err := exec.CommandContext(t.Context(), program, append(command, longTimeout, "--output", "json", "--endpoint", ms[0].Client)...).Output()
		var fields map[string]any
		if err == nil {
			err = json.Unmarshal(out, &fields)
		}
		if err != nil {
			t.Fatalf("muster %v: %v", command, err)
		}
		for name, value := range fields {
			all = append(all, fmt.Sprintf("JSON of muster %s: .%s %T", command[0], name, value))
		}
	}
	for _, path := range paths {
		all = append(all, served(t, ms[0], path)...)
	}
	for _, m := range ms {
		all = append(all, metrics(t, m)...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// served returns the path with each method that the member serves there, as far
// as the member says. It asks by a method that changes nothing.
func served(t *testing.T, m *member, path string) []string {
	t.Helper()
	status, header, _ := request(t, http.MethodPut, m, path)
	if status == http.StatusNotFound {
		return nil
	}
	all := []string{"path " + path}
	for method := range strings.SplitSeq(header.Get("Allow"), ", ") {
		if method != "" {
			all = append(all, "path "+path+" "+method)
		}
	}
	return all
}

// metrics lists the names, types and labels of the member's metrics, without
// those of the Go runtime and the process.
func metrics(t *testing.T, m *member) []string {
	t.Helper()
	_, _, body := request(t, http.MethodGet, m, "/metrics")
	p := expfmt.NewTextParser(model.UTF8Validation)
	families, err := p.TextToMetricFamilies(strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for name, f := range families {
		if strings.HasPrefix(name, "go_") || strings.HasPrefix(name, "process_") {
			continue
		}
		all = append(all, fmt.Sprintf("metric %s %s", name, strings.ToLower(f.GetType().String())))
		for _, one := range f.GetMetric() {
			for _, l := range one.GetLabel() {
				all = append(all, fmt.Sprintf("metric %s, label %s", name, l.GetName()))
			}
		}
	}
	return all
}

func request(t *testing.T, method string, m *member, path string) (status int, header http.Header, body string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+m.Client+path, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, resp.Header, string(b)
}
