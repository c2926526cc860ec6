package serveflags_test

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/config"
)

// load sets the flags of `muster serve` from all sources, and returns the configuration.
func load(t testing.TB, env []string, file string, args ...string) (server.Config, []string, error) {
	t.Helper()
	set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	f := serveflags.New(set)
	if file != "" {
		args = append(args, "--config", write(t, file))
	}
	if err := set.Parse(args); err != nil {
		t.Fatal(err)
	}
	warnings, err := config.Load(set, config.Environment(env))
	if err != nil {
		return server.Config{}, warnings, err
	}
	cfg, err := f.ServerConfig(nil)
	return cfg, warnings, err
}

func write(t testing.TB, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "muster.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestFlagOverEnvironmentOverFileOverDefault(t *testing.T) {
	env := []string{"MUSTER_NAME=env", "MUSTER_ZONE=env", "MUSTER_SEEDS=e:1,f:2", "HOME=/", "MUSTER_ELECTION_TIMEOUT=3s", "MUSTER_CLUSTER="}
	file := "name: file\nzone: file\nlisten: file:1\nseeds: [a:1, b:2]\nheartbeat-interval: 200ms\nsingle: true\ncluster: file\n"
	f, warnings, err := load(t, env, file, "--name", "flag")
	if err != nil || len(warnings) != 0 {
		t.Fatalf("%v, %v", err, warnings)
	}
	if f.Node.Name != "flag" || f.Node.Zone != "env" || f.Listen != "file:1" || f.Node.PeerListen != "127.0.0.1:2380" ||
		f.Node.Cluster != "file" ||
		!slices.Equal(f.Node.Seeds, []string{"e:1", "f:2"}) || f.Node.HeartbeatInterval != 200*time.Millisecond ||
		f.Node.ElectionTimeout != 3*time.Second || !f.Node.Single {
		t.Errorf("%+v", f)
	}
	f, _, err = load(t, nil, "seeds:\n  - a:1\n  - b:2\n")
	if err != nil || !slices.Equal(f.Node.Seeds, []string{"a:1", "b:2"}) {
		t.Errorf("seeds as a list: %v, %v", f.Node.Seeds, err)
	}
	f, _, err = load(t, nil, "seeds: [a:1]\n", "--seeds", "x:1", "--seeds", "y:2")
	if err != nil || !slices.Equal(f.Node.Seeds, []string{"x:1", "y:2"}) {
		t.Errorf("seeds by flags: %v, %v", f.Node.Seeds, err)
	}
}

func TestConfigFileFaultsAreNamed(t *testing.T) {
	for _, tt := range []struct{ file, says string }{
		{"name: a\nelecton-timeout: 1s\n", `:2: unknown key "electon-timeout"; did you mean "election-timeout"?`},
		{"colour: red\n", `:1: unknown key "colour"; the keys are the flags that`},
		{"listen-client-urls: x\n", "muster serve --etcd-flags --config-file"},
		{"peer-transport-security: {cert-file: c}\n", "muster serve --etcd-flags --config-file"},
		{"config: x\n", `unknown key "config"`},
		{"single: perhaps\n", `:1: single: `},
		{"singel:\n", `:1: unknown key "singel"`},
		{"election-timeout: soon\n", `election-timeout: `},
		{"name: a\nname: b\n", `:2: key "name" is given twice`},
		{"name: {a: b}\n", `name: want a value or a list`},
		{"- a\n", "want lines of `flag: value`"},
		{"name: [\n", "yaml"},
	} {
		_, _, err := load(t, nil, tt.file)
		if err == nil || !strings.Contains(err.Error(), tt.says) || !strings.Contains(err.Error(), "muster.yaml") {
			t.Errorf("%q: %v, want %q", tt.file, err, tt.says)
		}
	}
	if _, _, err := load(t, nil, "# nothing\n"); err != nil {
		t.Errorf("empty file: %v", err)
	}
	_, _, err := load(t, nil, "a: 1\nb: 2\n")
	if n := len(strings.Split(err.Error(), "\n")); n != 2 {
		t.Errorf("%d faults told, want both: %v", n, err)
	}
}

func TestEnvironmentFaultsAreNamed(t *testing.T) {
	_, _, err := load(t, []string{"MUSTER_SINGLE=perhaps"}, "")
	if err == nil || !strings.Contains(err.Error(), `MUSTER_SINGLE="perhaps"`) {
		t.Errorf("%v", err)
	}
}

// A variable that is ignored may leave a safeguard off.
func TestMistypedVariablesAreRefused(t *testing.T) {
	for name, hint := range map[string]string{
		"MUSTER_PEER_LISTN":        "did you mean MUSTER_PEER_LISTEN?",
		"MUSTER_BACKUP_ENCRYPT_T0": "did you mean MUSTER_BACKUP_ENCRYPT_TO?",
		"MUSTER_BACKUP_ENCRYPT":    "did you mean MUSTER_BACKUP_ENCRYPT_TO?",
		"MUSTER_ENCRYPT_TO":        "did you mean MUSTER_BACKUP_ENCRYPT_TO?",
		"MUSTER_ROOT_PASSWORD":     "did you mean MUSTER_ROOT_PASSWORD_FILE?",
		"MUSTER_token_file":        "did you mean MUSTER_TOKEN_FILE?",
		"MUSTER_CLIENT_CERT_AUTH":  config.EtcdNamesHint,
		"MUSTER_TRUSTED_CA_FILE":   config.EtcdNamesHint,
		"MUSTER_BACKUP_RECIPIENTS": "--help-all",
		"MUSTER_CLUSTER_TOKEN":     "--help-all",
		"MUSTER_TLS":               "--help-all",
		"MUSTER_TLS_VERIFY":        "--help-all",
	} {
		_, _, err := load(t, []string{name + "=secret"}, "")
		if text := fmt.Sprint(err); !strings.Contains(text, name) || !strings.Contains(text, hint) || strings.Contains(text, "secret") {
			t.Errorf("%s: got %v, want %q", name, err, hint)
		}
	}
}

func TestVariablesOfOtherProgramsStopNoMember(t *testing.T) {
	env := strings.Fields(`MUSTER_ENDPOINT=a:1 MUSTER_USER=a MUSTER_CACERT=a MUSTER_CERT=a MUSTER_KEY=a MUSTER_CHECK=true
		MUSTER_CONTAINER=true MUSTER_HELP_ALL=false MUSTER_ROOT_PASSWORD= MUSTER_BACKUP_NAME=/web/muster-backup`)
	for _, service := range []string{"MUSTER", "MUSTER_1", "MUSTER_PEER", "MUSTER_BACKUP", "MUSTER_TLS", "MUSTER_METRICS"} {
		for link := range strings.FieldsSeq(`PORT SERVICE_HOST SERVICE_PORT SERVICE_PORT_PEER_TLS PORT_2380_TCP PORT_53_UDP_ADDR
			PORT_2379_TCP_PORT_START ENV_MUSTER_SEEDS ENV_no_proxy`) {
			env = append(env, service+"_"+link+"=x")
		}
	}
	if _, warnings, err := load(t, env, ""); err != nil || len(warnings) > 0 {
		t.Errorf("%v, %q", err, warnings)
	}
	own := strings.Fields("MUSTER_VERSION=1 MUSTER_IMAGE=a MUSTER_HOME=/ MUSTER_HOST=a MUSTER_PORTS=a MUSTER_ENDPOINTS=a MUSTER_LOG_DIR=/")
	if _, warnings, err := load(t, own, ""); err != nil || len(warnings) != len(own) {
		t.Errorf("%v, %q", err, warnings)
	}
}

// TestConfigFileFromOtherPrograms: the settings are the same whatever the file was
// saved with.
func TestConfigFileFromOtherPrograms(t *testing.T) {
	const text = "name: n1\nzone: Zürich\nseeds: [a:1, b:2]\n"
	utf16 := "\xff\xfe"
	for _, r := range text {
		utf16 += string([]byte{byte(r), byte(r >> 8)})
	}
	for name, file := range map[string]string{
		"document start":              "# a comment\n---\n" + text,
		"document end":                text + "...\n",
		"empty documents":             "---\n" + text + "---\n# a comment\n---\n~\n...\n",
		"UTF-16":                      utf16,
		"byte order mark":             "\ufeff" + text,
		"Windows line endings":        strings.ReplaceAll(text, "\n", "\r\n"),
		"old Mac line endings":        strings.ReplaceAll(text, "\n", "\r"),
		"no-break spaces in comments": "#\u00a0a\n" + strings.ReplaceAll(text, "\n", " # a\u00a0b\n"),
		"a list line by line":         "name: n1\nzone: Zürich\nseeds: |\n  a:1\n  b:2\n",
	} {
		f, _, err := load(t, nil, file)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if n := f.Node; n.Name != "n1" || n.Zone != "Zürich" || !slices.Equal(n.Seeds, []string{"a:1", "b:2"}) {
			t.Errorf("%s: name %q, zone %q, seeds %q", name, n.Name, n.Zone, n.Seeds)
		}
	}
}

func TestUnreadableFileNamesLineAndRemedy(t *testing.T) {
	for file, says := range map[string]string{
		"name: n1\nzone: Z\xfcrich\n":                      "muster.yaml:2: the text is not UTF-8; save the file as UTF-8",
		"name: n1\nseeds:\n- a:1\n- \"b\u200b:1\"\n":       "muster.yaml:4: the line has the invisible character U+200B",
		"name:\u00a0n1\n":                                  "muster.yaml:1: the line has the invisible character U+00A0",
		"name: n1\r\ndata-dir: /data\u00a0# a comment\r\n": "muster.yaml:2: the line has the invisible character U+00A0",
		"name: n1\nseeds:\n\t- a:1\n":                      "muster.yaml:3: the line is indented with a tab; YAML requires spaces",
		"```yaml\nname: n1\n```\n":                         "muster.yaml:1: ``` is not YAML; delete the line",
		strings.Repeat("#", 1<<20+1):                       "muster.yaml has more than 1024 KiB",
	} {
		if _, err := config.ReadYAML(write(t, file), nil); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%.20q: %v; want %s", file, err, says)
		}
	}
}

func TestInvisibleCharacterMayBeAnEscape(t *testing.T) {
	if f, _, err := load(t, nil, `zone: "a\u00a0b"`); err != nil || f.Node.Zone != "a\u00a0b" {
		t.Errorf("zone %q, %v", f.Node.Zone, err)
	}
}

// TestVariablesFromFiles: the lines of the file may have ended with "\r\n".
func TestVariablesFromFiles(t *testing.T) {
	cfg, _, err := load(t, []string{"MUSTER_NAME=n1\r", "MUSTER_SEEDS=a:1\nb:2\r"}, "")
	if n := cfg.Node; err != nil || n.Name != "n1" || !slices.Equal(n.Seeds, []string{"a:1", "b:2"}) {
		t.Errorf("name %q, seeds %q, %v", n.Name, n.Seeds, err)
	}
}

func TestYesAndNoAreBooleansOnlyForBooleanFlags(t *testing.T) {
	cfg, _, err := load(t, nil, "single: yes\nenable-grpc-gateway: Off\nzone: no\n")
	if err != nil || !cfg.Node.Single || !cfg.HTTP.NoGateway || cfg.Node.Zone != "no" {
		t.Errorf("%+v, %v", cfg, err)
	}
}

func TestNullLeavesAKeyUnset(t *testing.T) {
	t.Chdir(t.TempDir())
	want, _, err := load(t, nil, "# nothing\n")
	if err != nil {
		t.Fatal(err)
	}
	set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	serveflags.New(set)
	for _, null := range []string{"", "~", "null", "NULL", "[~]"} {
		var file string
		set.VisitAll(func(f *pflag.Flag) {
			if f.Name != "config" {
				file += f.Name + ": " + null + "\n"
			}
		})
		if got, _, err := load(t, nil, file); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v (%v), want %+v", null, got, err, want)
		}
	}
}

// A member of 0.6.0 with such a file has its data in a directory that is named after the null.
func TestNullDoesNotHideTheDataOfAnEarlierRelease(t *testing.T) {
	for _, tt := range []struct{ file, dir, corrected string }{
		{"name: a\ndata-dir: ~\n", "~", `data-dir: "~"`},
		{"name: null\n", "null.muster", `name: "null"`},
		{"name: ~\ndata-dir:\n", "~.muster", `name: "~"` + "\n" + `data-dir: ""`},
		{"name: null\ndata-dir: Null\n", "Null", `name: "null"` + "\n" + `data-dir: "Null"`},
	} {
		t.Chdir(t.TempDir())
		if err := os.Mkdir(tt.dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if cfg, _, err := load(t, nil, tt.file); err != nil || cfg.Node.DataDir == tt.dir {
			t.Errorf("%q without data: the directory is %q (%v)", tt.file, cfg.Node.DataDir, err)
		}
		if err := os.WriteFile(filepath.Join(tt.dir, "identity"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		_, _, err := load(t, nil, tt.file)
		if want := strings.ReplaceAll(tt.corrected, "\n", "` and `"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want the advice %s", tt.file, err, want)
		}
		if cfg, _, err := load(t, nil, tt.corrected); err != nil || cfg.Node.DataDir != tt.dir {
			t.Errorf("%q: the directory is %q (%v), want %q", tt.corrected, cfg.Node.DataDir, err, tt.dir)
		}
		if _, _, err := load(t, nil, tt.file, "--data-dir", "elsewhere"); err != nil {
			t.Errorf("%q with --data-dir: %v", tt.file, err)
		}
	}
}
