package process

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestMembersRefuseTargetsOutsideOfTheirList(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer other.Close()
	const warning = "credentials for S3, but no --backup-allow"
	dir, m := filepath.Join(t.TempDir(), "backups"), newMember(t, "n1", "--single")
	m.Prefix = []string{"env", "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret", "AWS_ENDPOINT_URL_S3=http://" + m.Peer}
	m.start()
	eventually(t, "the member warns", func() bool { return strings.Contains(m.Output(), warning) })
	m.Kill()

	m.start("--backup-allow", dir+",s3://bucket/prod")
	ready(t, m)
	for _, args := range [][]string{{"--to", dir + "-2"}, {"--to", "s3://bucket/prod", "--s3-endpoint", other.URL}} {
		out, code := muster(t, append([]string{"backup", "set", "--endpoint", m.Client}, args...)...)
		if code == 0 || !strings.Contains(out, "not allowed by --backup-allow") {
			t.Errorf("%v: exit %d\n%s", args, code, out)
		}
	}
	if _, err := os.Stat(dir + "-2"); err == nil || requests.Load() > 0 {
		t.Errorf("a refused target was used: %v, %d requests", err, requests.Load())
	}
	if out, code := muster(t, "backup", "set", "--endpoint", m.Client, "--to", dir); code != 0 {
		t.Errorf("the allowed target: exit %d\n%s", code, out)
	}
	if n := strings.Count(m.Output(), warning); n > 1 {
		t.Errorf("%d warnings", n)
	}
	out, code := muster(t, "serve", "--single", "--data-dir", t.TempDir(), "--backup-allow", dir, "--backup-to", dir+"-2")
	if code != 2 || !strings.Contains(out, "not allowed") {
		t.Errorf("--backup-to: exit %d\n%s", code, out)
	}
}
