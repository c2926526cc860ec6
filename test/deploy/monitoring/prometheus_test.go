//go:build deploy

package monitoring

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// patience is how long a test waits for something that must happen.
const patience = 90 * time.Second

var client = &http.Client{Timeout: 20 * time.Second}

// prometheus is a running Prometheus.
type prometheus struct {
	testproc.Process
	addr string
}

// startPrometheus starts Prometheus with the example configuration, but with the given
// three targets and short intervals. The rules fire without delay.
func startPrometheus(t *testing.T, targets []string, rules []rule) *prometheus {
	t.Helper()
	dir := t.TempDir()
	config := strings.NewReplacer(
		"127.0.0.1:2381", targets[0], "127.0.0.2:2381", targets[1], "127.0.0.3:2381", targets[2], "15s", "2s",
	).Replace(read(t, configFile))
	check(t, os.WriteFile(filepath.Join(dir, "prometheus.yaml"), []byte(config), 0o600))
	alerts, err := yaml.Marshal(map[string]any{"groups": []any{map[string]any{"name": "all", "rules": rules}}})
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, "alerts.yaml"), alerts, 0o600))

	p := &prometheus{addr: loopback.Addrs(t, 1)[0]}
	p.Log = filepath.Join(dir, "log")
	check(t, p.Start(tool(t, "prometheus"), "--config.file", filepath.Join(dir, "prometheus.yaml"),
		"--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", p.addr))
	t.Cleanup(p.Kill)
	return p
}

// query returns the current result of a query.
func (p *prometheus) query(q string) (model.Vector, error) {
	resp, err := client.PostForm("http://"+p.addr+"/api/v1/query", url.Values{"query": {q}})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var body struct {
		Error string
		Data  struct{ Result model.Vector }
	}
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", q, body.Error)
	}
	return body.Data.Result, nil
}

// await repeats a query until ok accepts its result, and returns that result.
func (p *prometheus) await(t *testing.T, q string, ok func(model.Vector) bool) (result model.Vector) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	check(t, testproc.AwaitEvery(ctx, 200*time.Millisecond, func() (err error) {
		if result, err = p.query(q); err == nil && !ok(result) {
			err = fmt.Errorf("%s: unexpected result [%v]", q, result)
		}
		return err
	}, &p.Process))
	return result
}

// finds waits until a query returns a number, and returns the result.
func (p *prometheus) finds(t *testing.T, q string) model.Vector {
	t.Helper()
	return p.await(t, "("+q+") >= -Inf", func(v model.Vector) bool { return len(v) > 0 }) // the comparison drops NaN
}

// findsNothing waits until a query returns no series.
func (p *prometheus) findsNothing(t *testing.T, q string) {
	t.Helper()
	p.await(t, q, func(v model.Vector) bool { return len(v) == 0 })
}
