package apiserver

import (
	"flag"
	"strings"
	"testing"
	"time"
)

var (
	etcd    = flag.String("etcd", "", "an etcd to run on, in the place of muster: for reference")
	binary  = flag.String("kube-apiserver", "", "a kube-apiserver that is built already")
	logs    = flag.String("logs", "", "a directory to keep the logs in")
	objects = flag.Int("objects", 2000, "how many objects are created and listed")
)

// TestAPIServer runs its subtests in order on one cluster. Each subtest sees the state left
// by the earlier ones.
func TestAPIServer(t *testing.T) {
	ms := startMembers(t)
	s := startServer(t, ms)
	for _, part := range []struct {
		name string
		test func(*testing.T, *members, *server)
	}{
		{"health", testHealth},
		{"objects", testObjects},
		{"definitions", testDefinitions},
		{"many", testMany},
		{"compacted", testCompacted},
		{"consistent", testConsistent},
		{"watch", testWatch},
		{"conflicts", testConflicts},
		{"election", testElection},
		{"events", testEvents},
		{"features", testFeatures},
		{"faults", testFaults},
		{"features after faults", testFeatures},
	} {
		t.Run(part.name, func(t *testing.T) { part.test(t, ms, s) })
	}
}

func testHealth(t *testing.T, ms *members, s *server) {
	for _, path := range []string{"/readyz", "/livez", "/healthz"} {
		text, ok := s.get(path + "?verbose")
		if !ok || !strings.Contains(text, "[+]etcd ok") {
			t.Errorf("%s: %s", path, text)
		}
	}
	for _, m := range ms.all {
		if _, ok := fetch(probe, "http://"+m.probes+"/livez"); !ok {
			t.Errorf("%s is not alive", m.name)
		}
	}
	await(t, "the server knows how large the members' stores are", 30*time.Second, func() bool { return s.metric("apiserver_storage_size_bytes") > 0 })
}

// testFeatures checks which etcd features the API server detected. The API server silently
// avoids features that seem unsupported, so no other test would notice.
func testFeatures(t *testing.T, _ *members, s *server) {
	for _, want := range []struct {
		what   string
		metric string
		labels []string
	}{
		{"gets and lists are answered from the watch cache, by requests for progress", "apiserver_watch_cache_consistent_read_total", []string{`success="true"`, `fallback="false"`}},
		{"watches ask for no previous values", "kubernetes_feature_enabled", []string{`name="WatchFromStorageWithoutPrevKV"`}},
		{"lists are streamed", "etcd_requests_total", []string{`operation="listStream"`}},
	} {
		n := s.metric(want.metric, want.labels...)
		t.Logf("%s: %v", want.what, n)
		if n == 0 {
			t.Errorf("%s: %s%v is %v", want.what, want.metric, want.labels, n)
		}
	}
}
