package serveflags

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/config"
)

// loadBackup returns the settings of backups for a command line, an environment and a configuration file.
func loadBackup(t *testing.T, args []string, env map[string]string, yaml string) (server.Backup, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "muster.yaml")
	if err := os.WriteFile(file, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	f := New(set)
	if err := set.Parse(append(args, "--config", file)); err != nil {
		return server.Backup{}, err
	}
	if _, err := config.Load(set, env); err != nil {
		return server.Backup{}, err
	}
	cfg, err := f.ServerConfig(nil)
	return cfg.Backup, err
}

func TestBackupSettingsFromEverySource(t *testing.T) {
	var args []string
	var yaml string
	env := map[string]string{}
	for key, value := range map[string]string{
		"backup-to": "s3://bucket/prefix", "backup-every": "7d", "backup-keep": "2d,8w", "backup-max-loss": "off",
		"backup-max-pending": "5000000000", "backup-encrypt-to": "age1a,age1b", "backup-s3-endpoint": "https://s3.example",
		"backup-s3-region": "north", "backup-s3-path-style": "true", "backup-s3-ca-file": "/ca.crt",
		"backup-grace": "0s", "backup-s3-sse": "aws:kms", "backup-s3-sse-key-id": "alias/a",
	} {
		args, env[config.Variable(key)] = append(args, "--"+key+"="+value), value
		if strings.Contains(value, ",") {
			value = "[" + value + "]"
		}
		yaml += key + ": " + value + "\n"
	}
	want := server.Backup{
		To: "s3://bucket/prefix", Every: 7 * 24 * time.Hour, Keep: "2d,8w", MaxLoss: -1,
		MaxPendingBytes: 5e9, EncryptTo: []string{"age1a", "age1b"}, S3Endpoint: "https://s3.example",
		S3Region: "north", S3PathStyle: true, S3CAFile: "/ca.crt", Grace: -1, S3SSE: "aws:kms", S3SSEKeyID: "alias/a",
	}
	check := func(args []string, env map[string]string, yaml string, want server.Backup) {
		t.Helper()
		if got, err := loadBackup(t, args, env, yaml); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
	check(args, nil, "", want)
	check(nil, env, "", want)
	check(nil, nil, yaml, want)
	check(nil, nil, "", server.Backup{})
	check(nil, nil, "backup-to: /b\nbackup-separate-directories: true", server.Backup{To: "/b", SeparateDirectories: true})
	check(nil, nil, "backup-to: s3://bucket\nbackup-s3-path-style: false", server.Backup{To: "s3://bucket", S3VirtualHosted: true})
	check(nil, nil, "backup-to: /b\nbackup-max-pending: 2GiB", server.Backup{To: "/b", MaxPendingBytes: 2 << 30})
	check([]string{"--backup-max-loss=2s"}, nil, "backup-to: /b\nbackup-max-loss: off", server.Backup{To: "/b", MaxLoss: 2 * time.Second})
}

func TestBackupSettingsNeedATarget(t *testing.T) {
	for key, value := range map[string]string{"backup-every": "1h", "backup-max-loss": "off", "backup-s3-path-style": "false"} {
		_, fromFlag := loadBackup(t, []string{"--backup-to=", "--" + key + "=" + value}, nil, "")
		_, fromEnv := loadBackup(t, nil, map[string]string{config.Variable(key): value}, "")
		_, fromFile := loadBackup(t, nil, nil, key+": "+value)
		for _, err := range []error{fromFlag, fromEnv, fromFile} {
			if err == nil || !strings.Contains(err.Error(), "--"+key+": no backups are taken without --backup-to") {
				t.Errorf("%s: %v", key, err)
			}
		}
	}
}

// The manual exports the variable for `muster restore`, and the operator then starts a member in the same shell.
func TestExportedBackupIdentityDoesNotStopAMember(t *testing.T) {
	b, err := loadBackup(t, nil, map[string]string{config.Variable("backup-identity"): "backup.key"}, "")
	if err != nil || b.Identities != nil {
		t.Errorf("the identities are %q, and the error is %v", b.Identities, err)
	}
}

func TestWrongBackupSettingsAreRefused(t *testing.T) {
	for _, bad := range []string{
		"--backup-every=0", "--backup-every=0s", "--backup-every=off", "--backup-every=-1h", "--backup-every=60",
		"--backup-max-loss=0s", "--backup-max-loss=-1s", "--backup-max-loss=never",
		"--backup-max-pending=0", "--backup-max-pending=-1", "--backup-encrypt-to=",
	} {
		name, _, _ := strings.Cut(bad, "=")
		if _, err := loadBackup(t, []string{"--backup-to=/b", bad}, nil, ""); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", bad, err)
		}
	}
}
