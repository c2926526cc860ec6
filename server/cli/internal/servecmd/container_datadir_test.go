package servecmd

import (
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server/cli/internal/serveflags"
)

func TestBitnamiSettingsReachTheMember(t *testing.T) {
	const (
		usual = "data-dir=" + bitnamiData
		tls   = "listen-client-urls: https://127.0.0.1:2379\nclient-transport-security: {cert-file: c, key-file: k}"
	)
	for name, tt := range map[string]struct {
		env, file, volume string
		data              string // a directory in which an earlier release has created a member
		want, note        string
	}{
		"ETCD_DATA_DIR":           {env: "ETCD_DATA_DIR=/x/y", volume: bitnamiVolume, want: usual, note: "has no effect"},
		"relative ETCD_DATA_DIR":  {env: "ETCD_DATA_DIR=x", volume: "/bitnami", want: usual},
		"only the image's volume": {env: "ETCD_DATA_DIR=/x/y", volume: home, want: "data-dir=default.etcd"},
		"only another volume":     {env: "ETCD_DATA_DIR=/x/y", volume: "/x", want: "data-dir=/x/y"},
		"ETCD_CFG_DATA_DIR":       {env: "ETCD_CFG_DATA_DIR=/x", volume: bitnamiVolume, want: "data-dir=/x"},
		"existing data": {
			env: "ETCD_DATA_DIR=x", volume: bitnamiVolume, data: "x",
			want: "data-dir=x", note: "not in a volume",
		},
		"file without data-dir":    {file: "name: a", volume: bitnamiData, want: usual},
		"file with data-dir":       {file: "data-dir: /x", volume: bitnamiVolume, want: "data-dir=/x"},
		"file and existing data":   {file: "name: a", volume: bitnamiVolume, data: "a.etcd", want: "data-dir=a.etcd"},
		"file and etcd's variable": {env: "ETCD_NAME=b", file: "name: a", want: "name=a", note: "ignored: --name"},
		"merged":                   {env: "ETCD_CFG_NAME=b ETCD_CFG_DATA_DIR=y", file: "name: a\ndata-dir: x", want: "name=b data-dir=y"},
		"merged section": {
			env: "ETCD_CFG_CLIENT_CERT_AUTH=true ETCD_CFG_TRUSTED_CA_FILE=ca", file: tls,
			want: "tls-client-auth=true tls-ca=ca tls-cert=c",
		},
		"merged with existing data": {
			env:  "ETCD_CFG_NAME=b ETCD_CFG_DATA_DIR=y ETCD_CFG_INITIAL_CLUSTER_TOKEN=t ETCD_CFG_MAX_TXN_OPS=7",
			file: "name: a", data: "a.etcd",
			want: "name=b data-dir=a.etcd max-txn-ops=7", note: "has this member's data",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			env := environment("MUSTER_CONTAINER=true ALLOW_NONE_AUTHENTICATION=yes " + tt.env)
			if tt.file != "" {
				env[configFile] = "etcd.yaml"
				os.WriteFile("etcd.yaml", []byte(tt.file), 0o600)
			}
			if tt.data != "" {
				os.Mkdir(tt.data, 0o700)
				os.WriteFile(tt.data+"/identity", nil, 0o600)
			}
			s, err := etcdSettings(env, func(dir string) bool { return dir == tt.volume })
			if err != nil {
				t.Fatal(err)
			}
			set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
			serveflags.New(set)
			result, err := s.Parse(nil, set)
			if err != nil {
				t.Fatal(err)
			}
			for flag, want := range environment(tt.want) {
				if got := set.Lookup(flag).Value.String(); got != want {
					t.Errorf("--%s is %q, want %q", flag, got, want)
				}
			}
			if notes := strings.Join(append(s.Notes, result.Notes...), "\n"); !strings.Contains(notes, tt.note) {
				t.Errorf("the notes don't contain %q:\n%s", tt.note, notes)
			}
		})
	}
}
