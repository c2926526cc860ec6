package servecmd

import (
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/internal/config"
)

func environment(list string) map[string]string { return config.Environment(strings.Fields(list)) }

func TestCommand(t *testing.T) {
	for _, tt := range []struct {
		line, env, want string
		external        bool
	}{
		{line: "muster status", want: "status"},
		{line: "/usr/local/bin/etcd -name a", want: "serve --etcd-flags -name a"},
		{line: "etcd.exe", want: "serve --etcd-flags"},
		{line: "/opt/bitnami/scripts/etcd/healthcheck.sh", want: "healthcheck"},
		{line: "entrypoint", want: "serve --etcd-flags"},
		{line: "entrypoint", env: "MUSTER_SEEDS=a:1 ETCD_SERVICE_HOST=x", want: "serve"},
		{line: "entrypoint", env: "MUSTER_JOIN_ONLY=true ETCD_NAME=a", want: "serve --etcd-flags"},
		{line: "entrypoint", env: "MUSTER_SINGLE=true ETCD_ROOT_PASSWORD_FILE=f", want: "serve --etcd-flags"},
		{line: "entrypoint --name a", want: "serve --etcd-flags --name a"},
		{line: "entrypoint --help", want: "--help"},
		{line: "entrypoint serve --single", want: "serve --single"},
		{line: "entrypoint etcdctl version", want: "etcdctl version", external: true},
		{line: "entrypoint etcdutl version", want: "etcdutl version", external: true},
		{line: "entrypoint /usr/local/bin/etcd", want: "/usr/local/bin/etcd", external: true},
	} {
		line := strings.Fields(tt.line)
		got, external := ContainerCommand(line[0], line[1:], environment(tt.env))
		if strings.Join(got, " ") != tt.want || external != tt.external {
			t.Errorf("%s %s: got %q, %v; want %q, %v", tt.env, tt.line, got, external, tt.want, tt.external)
		}
	}
}

// Release 0.1.0 ignores Bitnami's variables. An upgrade must not enable authentication or
// select another data directory.
func TestBitnamiVariablesHaveNoEffectOutsideTheImage(t *testing.T) {
	const env = "ETCD_ROOT_PASSWORD=p ETCD_CFG_DATA_DIR=d ETCD_CFG_UNKNOWN=x ETCD_NAME_FILE=missing ALLOW_NONE_AUTHENTICATION=no"
	s, err := etcdSettings(environment(env), func(string) bool { return true })
	if err != nil || !maps.Equal(s.Env, environment(env)) || s.RootPassword != "" || s.WorkDir != "" {
		t.Errorf("got %+v, %v; want only the unchanged variables", s, err)
	}
}

func TestEtcdSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	os.WriteFile("secret", []byte("\ufeffa b\r\n"), 0o600)
	os.WriteFile("empty", []byte("\n"), 0o600)
	const (
		image    = "MUSTER_CONTAINER=true "
		open     = image + "ALLOW_NONE_AUTHENTICATION=YES "
		defaults = "ETCD_DATA_DIR=/bitnami/etcd/data ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 " +
			"ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:2379"
	)
	for _, tt := range []struct{ env, volume, want, password, err string }{
		{env: image + "ETCD_CERT_FILE=c", want: image + "ETCD_CERT_FILE=c"},
		{env: open, want: open + defaults},
		{env: open + "ETCD_ROOT_PASSWORD=p", want: open + defaults, password: "p"},
		{env: image + "ETCD_ROOT_PASSWORD_FILE=secret", want: image + defaults, password: "a b"},
		{env: open + "ETCD_LISTEN_CLIENT_URLS=u", volume: home, want: open + "ETCD_LISTEN_CLIENT_URLS=u"},
		{env: image + "ETCD_CFG_CLIENT_CERT_FILE=c ETCD_CFG_CLIENT_CERT_AUTH=true",
			want: image + "ETCD_CERT_FILE=c ETCD_CLIENT_CERT_AUTH=true"},
		{env: image + "ETCD_CFG_PEER_ALLOWED_CN=a", want: image + "ETCD_PEER_CERT_ALLOWED_CN=a"},
		{env: image + "ETCD_CFG_CA_FILE=c", err: "not a setting"},
		{env: open + "ETCD_ROOT_PASSWORD_FILE=missing", err: "missing"},
		{env: open + "ETCD_ROOT_PASSWORD_FILE=empty", err: "is empty"},
		{env: open + "ETCD_START_FROM_SNAPSHOT=yes", err: "muster restore"},
		{env: image + "ETCD_ROOT_PASSWORD=", err: "empty or not set"},
		{env: image + "ALLOW_NONE_AUTHENTICATION=no", err: "empty or not set"},
		{env: image, volume: "/bitnami/etcd", err: "empty or not set"},
	} {
		s, err := etcdSettings(environment(tt.env), func(dir string) bool { return dir == tt.volume })
		if tt.err != "" {
			if err == nil || !strings.Contains(err.Error(), tt.err) {
				t.Errorf("%s: got error %v, want %q", tt.env, err, tt.err)
			}
		} else if err != nil || !maps.Equal(s.Env, environment(tt.want)) || s.RootPassword != tt.password {
			t.Errorf("%s: got %+v, %v; want %s and password %q", tt.env, s, err, tt.want, tt.password)
		}
	}
}
