package servecmd

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestMain(m *testing.M) {
	wording.SetProgram(wording.Serve)
	ramdisk.Use()
	goleak.VerifyTestMain(m)
}

// start runs `muster serve` with these flags until the end of the test.
func start(t testing.TB, args ...string) {
	p := &cmdline.Process{
		Err:     io.Discard,
		Env:     map[string]string{"GOGC": "100", "GOMEMLIMIT": "off"}, // keeps the test's garbage collector as it is
		Signals: make(chan os.Signal, 1),
		Network: bubble.Network(t),
	}
	cmd, done := Serve(p), make(chan error)
	cmd.SetArgs(args)
	go func() { done <- cmd.Execute() }()
	t.Cleanup(func() {
		p.Signals <- os.Interrupt
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestStartWithoutInodesGivesAdvice(t *testing.T) {
	disk := crashfs.New()
	disk.SetCapacity(crashfs.Capacity{Inodes: 3})
	cfg := server.Config{Listen: "127.0.0.1:0", Node: muster.Config{DataDir: "/data", PeerListen: "127.0.0.1:0", Single: true}}
	private.Options(&cfg.Node).FS = disk
	_, err := startServer(t.Context(), cfg, slog.New(slog.DiscardHandler))
	if e, ok := errors.AsType[*cmdline.ExitError](err); !ok || e.Code != cmdline.ExitDisk || !strings.Contains(e.Hint, "inodes") {
		t.Errorf("error %#v, want one with advice about inodes", err)
	}
}

func TestBackupVariablesWorkWithEtcdsFlagsAndInTheImage(t *testing.T) {
	for _, line := range []string{"etcd --name a", "entrypoint", "entrypoint serve --single"} {
		env := map[string]string{"MUSTER_CONTAINER": "true", "MUSTER_BACKUP_TO": "s3://bucket", "MUSTER_BACKUP_EVERY": "2d"}
		words := strings.Fields(line)
		args, _ := ContainerCommand(words[0], words[1:], env)
		var etcd *containerSettings
		if args = EtcdArgs(args); args[0] == EtcdCommand {
			etcd = &containerSettings{Env: env}
		}
		flags, _, err := parseServe(args[1:], env, etcd)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if cfg, err := flags.ServerConfig(nil); err != nil || cfg.Backup.To != "s3://bucket" || cfg.Backup.Every != 48*time.Hour {
			t.Errorf("%s: %+v, %v", line, cfg.Backup, err)
		}
	}
}

func TestServeFindsItsToken(t *testing.T) {
	token := muster.NewToken(0)
	fileWith := func(content string) string {
		path := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	utf16 := "\xff\xfe" + strings.Join(strings.Split(token+"\r\n", ""), "\x00") + "\x00"
	etcdTLS := []string{"--etcd-flags", "--listen-client-urls=https://127.0.0.1:1", "--listen-peer-urls=https://127.0.0.1:2"}
	for name, m := range map[string]containerMember{
		"CRLF and spaces": {Args: []string{"--token-file", fileWith("  " + token + " \r\n\r\n")}},
		"BOM":             {Args: []string{"--token-file", fileWith("\xef\xbb\xbf" + token)}},
		"UTF-16":          {Args: []string{"--token-file", fileWith(utf16)}},
		"variable":        {Env: map[string]string{"MUSTER_TOKEN": token + "\n"}},
		"both":            {Args: []string{"--token-file", fileWith(token)}, Env: map[string]string{"MUSTER_TOKEN": token}},
		"etcd's flags":    {Args: []string{"--etcd-flags"}, Env: map[string]string{"MUSTER_TOKEN_FILE": fileWith(token)}},
		"etcd's https":    {Args: etcdTLS, Env: map[string]string{"MUSTER_TOKEN": token}},
	} {
		m.Dir = "."
		cfg, err := memberConfig(m)
		if err != nil || cfg.Node.Token != token || cfg.HTTP.CORS != nil || cfg.HTTP.HostWhitelist != nil {
			t.Errorf("%s: token %q, %+v, %v", name, cfg.Node.Token, cfg.HTTP, err)
		}
	}
	for _, args := range [][]string{{"--etcd-flags"}, {"--token", token, "--cors=*", "--host-whitelist=*"}} {
		cfg, err := memberConfig(containerMember{Args: args, Dir: "."})
		if all := []string{"*"}; err != nil || !slices.Equal(cfg.HTTP.CORS, all) || !slices.Equal(cfg.HTTP.HostWhitelist, all) {
			t.Errorf("%v: %+v, %v", args, cfg.HTTP, err)
		}
	}
}
