package drill

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// options are the settings that were drawn for a run.
type options struct {
	flags           []string // of `muster serve`, for all members
	etcdFlags       bool     // the members are started with etcd's flags
	token           string
	users           bool
	witness         bool
	witnessToken    bool
	quota           int // bytes; 0 for none
	backups         bool
	autoRestore     bool
	retention       bool  // backups expire during the run
	descriptors     int   // the limit of each process; 0 for none
	queueBytes      int64 // the memory for waiting requests, which has no flag; 0 for the default
	smallBuffers    bool  // see servertest.Host.SmallBuffers
	checkedPorts    bool  // see servertest.Host.AsTCP
	electionTimeout time.Duration
	latency, sync   time.Duration // of each host's network and disk
}

func (o *options) add(flags ...string) { o.flags = append(o.flags, flags...) }

func (o *options) setQuota(bytes int) {
	o.quota = bytes
	o.add(fmt.Sprint("--quota-backend-bytes=", bytes))
}

const backupDir = servertest.SharedDir + "/backups"

// settings lists the features of which a run draws some.
var settings = []struct {
	name    string
	percent int // of the runs that have it
	set     func(r *run, o *options, d dice)
}{
	{"etcd-flags", 20, func(_ *run, o *options, _ dice) { o.etcdFlags = true }},
	{"token", 30, func(_ *run, o *options, d dice) {
		o.token = muster.NewToken(0)
		o.add("--token="+o.token, "--cert-ttl="+pick(d, "1m", "7d"))
	}},
	{"users", 40, func(_ *run, o *options, _ dice) { o.users = true }},
	{"jwt", 30, func(r *run, o *options, _ dice) {
		key := filepath.Join(r.t.TempDir(), "key")
		if err := os.WriteFile(key, []byte(rand.Text()), 0o600); err != nil {
			r.t.Fatal(err)
		}
		o.add("--auth-token=jwt,sign-method=HS256,ttl=240h,priv-key=" + key)
	}},
	{"quota", 25, func(_ *run, o *options, d dice) {
		o.setQuota(pick(d, 4<<20, 16<<20))
	}},
	{"backups", 35, func(_ *run, o *options, d dice) {
		o.backups = true
		o.add("--backup-to="+backupDir, "--backup-every="+pick(d, "1m", "1h"), "--backup-max-loss="+pick(d, "2s", "10s"))
	}},
	{"audit", 25, func(_ *run, o *options, _ dice) { o.add("--audit-log=" + servertest.DataDir + "/audit.log") }},
	{"auto-compaction", 25, func(_ *run, o *options, _ dice) { o.add("--auto-compaction-retention=40s") }},
	{"corrupt-check", 25, func(_ *run, o *options, _ dice) { o.add("--corrupt-check-time=15s") }},
	{"short-log", 80, func(_ *run, o *options, d dice) { o.add(fmt.Sprint("--snapshot-log-bytes=", pick(d, 32<<10, 128<<10))) }},
	{"frequent-scrub", 40, func(_ *run, o *options, _ dice) { o.add("--scrub-interval=10s") }},
	{"small-limits", 40, func(_ *run, o *options, _ dice) {
		o.add("--response-memory-bytes=1048576", "--max-request-bytes=262144", "--max-txn-ops=4", "--max-concurrent-streams=32")
	}},
	{"few-descriptors", 40, func(_ *run, o *options, _ dice) { o.descriptors = 256 }},
	{"fast-elections", 15, func(_ *run, o *options, _ dice) { o.electionTimeout = 400 * time.Millisecond }},
	{"slow-elections", 15, func(_ *run, o *options, _ dice) { o.electionTimeout = 2 * time.Second }},
	{"quota-and-retention", 12, setQuotaAndRetention},
	{"small-queues", 60, func(_ *run, o *options, _ dice) { o.queueBytes = 1 << 20 }},
	{"witness", 30, func(_ *run, o *options, d dice) { o.witness, o.witnessToken = true, o.token != "" && d.percent(85) }},
	{"store-format-1", 20, func(_ *run, o *options, _ dice) { o.add("--store-format=1") }},
	{"small-buffers", 70, func(_ *run, o *options, _ dice) { o.smallBuffers = true }},
	{"checked-ports", 30, func(_ *run, o *options, _ dice) { o.checkedPorts = true }},
	{"auto-restore", 70, func(_ *run, o *options, _ dice) {
		if o.autoRestore = o.backups; o.backups {
			o.add("--cluster="+clusterName, "--backup-auto-restore")
		}
	}},
}

// drawOptions draws the settings of the run.
func (r *run) drawOptions() {
	r.options = options{
		flags:           []string{"--bcrypt-cost=4", "--cache-bytes=1048576", "--grpc-keepalive-interval=10s", "--grpc-keepalive-timeout=5s"},
		electionTimeout: time.Second,
		latency:         pick(r.dice, 0, 200*time.Microsecond, 2*time.Millisecond),
		sync:            pick(r.dice, time.Millisecond, 5*time.Millisecond, 30*time.Millisecond),
	}
	var names []string
	for _, s := range settings {
		if d := r.dice.split(); d.percent(s.percent) || requested(s.name) {
			s.set(r, &r.options, d)
			r.reach(s.name)
			names = append(names, s.name)
		}
	}
	r.say("settings: %v, latency %v, sync %v", names, r.options.latency, r.options.sync)
}

// Small buffers are set by reflection, and the one seed of a quick drill doesn't draw them.
func TestServerStartsWithSmallBuffers(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Found(1, func(h *servertest.Host) { h.SmallBuffers = true })
	})
}

// permission returns the permission to read and write all keys with a prefix.
func permission(prefix string) *authpb.Permission {
	return &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte(prefix), RangeEnd: prefixEnd(prefix)}
}

// prefixEnd returns the end of the range of keys with a prefix that ends with a slash.
func prefixEnd(prefix string) []byte { return []byte(prefix[:len(prefix)-1] + "0") }

func errorOf[T any](_ T, err error) error { return err }
