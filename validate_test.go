package muster_test

import (
	"crypto/x509"
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/discovery/dns"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/statemachine"
)

// settings holds values for fields of Config, by paths such as "PeerTLS.Auto".
type settings map[string]any

func (s settings) applyTo(cfg *muster.Config) {
	for path, value := range s {
		field := reflect.ValueOf(cfg).Elem()
		for name := range strings.SplitSeq(path, ".") {
			field = field.FieldByName(name)
		}
		field.Set(reflect.ValueOf(value).Convert(field.Type()))
	}
}

// invalidValues lists values that a field must not have if the other fields have the given settings.
type invalidValues struct {
	field  string
	others settings
	values []any
}

type nilNetwork struct{ muster.Network }

// invalidFields returns the invalid values of all fields. file is the path of an existing file.
func invalidFields(file string) []invalidValues {
	long, tooLong := strings.Repeat("x", 1025), strings.Repeat("x", 64<<10+1)
	joins, seeded := settings{"Single": false, "JoinOnly": true}, settings{"Single": false, "Seeds": []string{"a:1"}}
	files := settings{"PeerTLS.CertFile": file, "PeerTLS.KeyFile": file, "PeerTLS.CAFile": file}
	source := func(x509.ExtKeyUsage) (pki.Credentials, error) { return pki.Credentials{}, nil }
	return []invalidValues{
		{"Name", nil, []any{"a\xff", long}},
		{"Cluster", nil, []any{"a\xff", long}},
		{"Zone", nil, []any{"a\xff", long}},
		{"Role", nil, []any{"arbiter", cluster.Witness, cluster.ReadReplica}}, // the last two exclude Single
		{"DataDir", nil, []any{"", file, filepath.Join(file, "data"), "a\x00", long}},
		{"PinFile", nil, []any{filepath.Dir(file), filepath.Join(file, "pin"), "a\x00"}},
		{"PeerListen", nil, []any{"a", ":1", "a:65536", "*:1", "a:1,A:1", "a\xff:1", long + ":1"}},
		{"PeerAdvertise", nil, []any{"a", "0.0.0.0:1", "224.0.0.1:1", "a:0", "a:00", "a:1,b:1", "$(HOST):1", long + ":1"}},
		{"ClientAdvertise", nil, []any{"a", "[::]:1", "a:0", "unix://", "unix://\xff", tooLong + ":1"}},
		{"Seeds", joins, []any{
			[]string{}, []string{"a"}, []string{"a:00"}, []string{"a:1", "a:1"}, []string{"\xff:1"}, []string{tooLong + ":1"},
		}},
		{"Expect", seeded, []any{-1, 1, 33}},
		{"Discovery", nil, []any{[]discovery.Provider{nil}, []discovery.Provider{(*dns.Provider)(nil)}}},
		{"Single", settings{"Seeds": []string{"a:1"}}, []any{true}},
		{"JoinOnly", nil, []any{true}},
		{"HeartbeatInterval", nil, []any{-time.Second, 100, time.Hour + 1, int64(math.MaxInt64 / 5), int64(math.MaxInt64)}},
		{"ElectionTimeout", nil, []any{-time.Second, 499 * time.Millisecond, 24*time.Hour + 1, int64(math.MaxInt64)}},
		{"Policy.TargetVoters", nil, []any{-1, 2}},
		{"Policy.Floor", nil, []any{-1, 6}},
		{"Policy.MinCopies", nil, []any{-1}},
		{"Policy.Stability", nil, []any{cluster.Never}},
		{"Policy.LeaderZones", nil, []any{[]string{""}, []string{"a", "a"}, []string{"a,b"}}},
		{"Policy.VoterZones", nil, []any{[]string{""}, []string{"a", "a"}, []string{"a,b"}}},
		{"Policy.Paused", nil, []any{"for a while"}},
		{"Policy.Join", nil, []any{"closed"}},
		{"Features", nil, []any{
			cluster.Features{"muster/x"}, cluster.Features{cluster.AppVersion(2)},
			cluster.Features{"\xff"}, cluster.Features{cluster.Feature(tooLong)},
		}},
		{"AppVersion", nil, []any{-1}},
		{"HashInterval", nil, []any{10}},
		{"ScrubInterval", nil, []any{60}},
		{"SnapshotLogBytes", nil, []any{-1}},
		{"SnapshotSendBytesPerSecond", nil, []any{-1, 99}},
		{"MaxCommandBytes", nil, []any{-1, 33<<20 + 1}},
		{"MaxPendingBytes", nil, []any{int64(math.MinInt64), -1, 64}},
		{"MaxPendingBytes", settings{"MaxCommandBytes": 1000}, []any{999}},
		{"PeerTLS.CertFile", nil, []any{file}},
		{"PeerTLS.KeyFile", nil, []any{file}},
		{"PeerTLS.CAFile", nil, []any{file}},
		{"PeerTLS.Source", files, []any{source}},
		{"PeerTLS.SystemRoots", files, []any{true}},
		{"PeerTLS.ClientCertFile", files, []any{file}},
		{"PeerTLS.ClientKeyFile", files, []any{file}},
		{"PeerTLS.Auto", files, []any{true}},
		{"PeerTLS.CRLFile", nil, []any{file}},
		{"PeerTLS.AllowedCNs", nil, []any{[]string{"a"}}},
		{"PeerTLS.AllowedHostnames", files, []any{[]string{""}}},
		{"JoinToken", nil, []any{"short", " \n", muster.NewToken(0)}},
		{"Token", nil, []any{"short", " \n", muster.NewToken(0)[:50]}},
		{"CertificateTTL", nil, []any{time.Second, -time.Hour}},
		{"Network", nil, []any{(*nilNetwork)(nil)}},
		{"PeerTLS.Verify", nil, []any{func(*x509.Certificate) error { return nil }}},
		{"Logger", nil, []any{&slog.Logger{}}},
	}
}

// alwaysValid lists the fields that have no invalid value.
var alwaysValid = []string{
	"Policy.DeadAfter", "Policy.RemoveAfter", "Policy.JoinExpiry", // negative means never
	"Policy.AllVote", "Policy.ListedOnly", "PeerTLS.Rolling", "PeerTLS.PlainPeers", "FoundAtOnce", "AllowUnauthenticated",
	"DiskSpace", "Answer", "OnLogSync", "OnRoundTrip", "OnEvent",
}

func TestEveryFieldIsConsidered(t *testing.T) {
	considered := slices.Clone(alwaysValid)
	for _, x := range invalidFields("file") {
		considered = append(considered, x.field)
	}
	var check func(prefix string, typ reflect.Type)
	check = func(prefix string, typ reflect.Type) {
		for _, f := range reflect.VisibleFields(typ) {
			if !f.IsExported() {
				continue
			}
			if f.Type.Kind() == reflect.Struct {
				check(prefix+f.Name+".", f.Type)
			} else if !slices.Contains(considered, prefix+f.Name) {
				t.Errorf("Config.%s is neither in invalidFields nor in alwaysValid", prefix+f.Name)
			}
		}
	}
	check("", reflect.TypeFor[muster.Config]())
}

func TestValidateAndStartRefuseInvalidValues(t *testing.T) {
	file, dir := filepath.Join(t.TempDir(), "file"), filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, x := range invalidFields(file) {
		named := "Config." + x.field
		if strings.HasPrefix(x.field, "Policy.") {
			named = "Config.Policy"
		}
		for _, value := range x.values {
			cfg := muster.Config{Name: "a", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
			x.others.applyTo(&cfg)
			settings{x.field: value}.applyTo(&cfg)
			if err := cfg.Validate(); !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), named) {
				t.Fatalf("Validate with %s %.50v: %v", x.field, value, err)
			}
			if _, err := muster.Start(t.Context(), cfg, statemachine.InMemory(&register{})); !errors.Is(err, muster.ErrConfig) {
				t.Fatalf("Start with %s %.50v: %v", x.field, value, err)
			}
			if _, err := os.Stat(dir); err == nil {
				t.Fatalf("Start with %s %.50v has created the data directory", x.field, value)
			}
		}
	}
}

// With the most extreme values that are valid, a cluster accepts its largest command and a new
// member, and a member can restart.
func TestExtremeValidValuesWork(t *testing.T) {
	odd := strings.Repeat("é \n,/", 170)
	for name, c := range map[string]struct {
		settings
		largest int // size of the largest command
	}{
		"low": {settings{
			"HeartbeatInterval": time.Millisecond, "ElectionTimeout": 5 * time.Millisecond, "HashInterval": time.Millisecond,
			"ScrubInterval": -1, "SnapshotLogBytes": 1, "MaxPendingBytes": 65,
		}, 1},
		"high": {settings{
			"Cluster": odd, "Zone": odd, "AppVersion": math.MaxInt, "Features": cluster.Features{"", "a", "a", cluster.Feature(odd)},
			"HashInterval": int64(math.MaxInt64), "ScrubInterval": int64(math.MaxInt64), "SnapshotLogBytes": int64(math.MaxInt64),
			"SnapshotSendBytesPerSecond": int64(math.MaxInt64), "MaxPendingBytes": int64(math.MaxInt64), "MaxCommandBytes": 10,
		}, 10},
		"slow": {settings{"SnapshotSendBytesPerSecond": 1024, "MaxPendingBytes": 1000, "MaxCommandBytes": 1000}, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := mustertest.New(t, mustertest.Options{Founders: 1, Config: func(_ string, cfg *muster.Config) { c.applyTo(cfg) }})
				nodes.Start()
				m := nodes.Join(t.Context(), "n2")
				if _, err := m.Propose(t.Context(), make([]byte, c.largest)); err != nil {
					t.Error(err)
				}
				if _, err := m.Propose(t.Context(), make([]byte, c.largest+1)); !errors.Is(err, muster.ErrTooLarge) {
					t.Errorf("a command that can never be accepted: %v", err)
				}
				if err := m.RequireVersion(t.Context(), nodes.Config("n1").AppVersion); err != nil {
					t.Error(err)
				}
				nodes.Restart("n2")
				nodes.Ready(t.Context())
			})
		})
	}
}
