// Package testserver replaces the testserver package of k8s.io/apiserver, so that
// Kubernetes' tests start muster when they call RunEtcd. This file is compiled only as part
// of k8s.io/apiserver (see TestStorage).
package testserver

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

// T is the type through which Kubernetes' tests pass themselves.
type T = testing.TB

// RunEtcd starts a single-member muster cluster and returns a client for it. The member is
// stopped when the test ends. Of the settings that the tweaks change, only the progress
// notification interval and the certificates for clients are used.
func RunEtcd(t T, tweaks ...func(*embed.Config)) *kubernetes.Client {
	t.Helper()
	cfg := embed.NewConfig()
	for _, tweak := range tweaks {
		tweak(cfg)
	}
	dir := t.TempDir()
	args := []string{"serve", "--single", "--name=n1", "--data-dir=" + filepath.Join(dir, "data"),
		"--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0"}
	if cfg.WatchProgressNotifyInterval != 0 {
		args = append(args, "--watch-progress-notify-interval="+cfg.WatchProgressNotifyInterval.String())
	}
	var tlsConfig *tls.Config
	if !cfg.ClientTLSInfo.Empty() {
		files := copyCertificates(t, cfg.ClientTLSInfo, dir)
		var err error
		if tlsConfig, err = files.ClientConfig(); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--tls-cert="+files.CertFile, "--tls-key="+files.KeyFile, "--tls-ca="+files.TrustedCAFile,
			"--tls-client-auth")
	}
	logName := filepath.Join(dir, "log")
	log, err := os.Create(logName)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Getenv("COMPAT_MUSTER"), args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if text, err := os.ReadFile(logName); err == nil && t.Failed() {
			t.Logf("muster said:\n%s", text)
		}
	})
	url := clientAddr(t, logName)
	if tlsConfig == nil { // with TLS, the log has the scheme
		url = "http://" + url
	}
	t.Cleanup(func() { recordServed(t, url, tlsConfig) })
	client, err := kubernetes.New(clientv3.Config{
		Endpoints: []string{url}, TLS: tlsConfig, DialTimeout: 10 * time.Second, Logger: zap.NewNop(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, err = client.KV.Get(ctx, "ready"); err != nil; _, err = client.KV.Get(ctx, "ready") {
		if ctx.Err() != nil {
			t.Fatalf("muster isn't ready: %v", err)
		}
	}
	recorder := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV = storagetesting.NewKVRecorder(client.KV, recorder)
	client.Kubernetes = recorder
	return client
}

// copyCertificates copies the files to dir, and returns the copies. A test may delete its own
// files before recordServed connects.
func copyCertificates(t T, files transport.TLSInfo, dir string) transport.TLSInfo {
	if err := os.CopyFS(dir, os.DirFS(filepath.Dir(files.CertFile))); err != nil {
		t.Fatal(err)
	}
	for _, name := range []*string{&files.CertFile, &files.KeyFile, &files.TrustedCAFile} {
		*name = filepath.Join(dir, filepath.Base(*name))
	}
	return files
}

// served matches the lines of muster's metrics that count handled gRPC calls.
var served = regexp.MustCompile(`(?m)^grpc_server_handled_total\{.*\} ([0-9]+)$`)

// recordServed appends the test's name and the number of gRPC calls that muster has handled
// to the file named by $COMPAT_SERVED. url is muster's client URL.
func recordServed(t testing.TB, url string, tlsConfig *tls.Config) {
	client := http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig, DisableKeepAlives: true}}
	resp, err := client.Get(url + "/metrics")
	if err != nil {
		t.Errorf("ask muster what it served: %v", err)
		return
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Errorf("ask muster what it served: %v", err)
		return
	}
	calls := 0
	for _, m := range served.FindAllSubmatch(text, -1) {
		n, _ := strconv.Atoi(string(m[1])) // digits
		calls += n
	}
	f, err := os.OpenFile(os.Getenv("COMPAT_SERVED"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		t.Errorf("note what muster served: %v", err)
		return
	}
	defer f.Close()
	if _, err := fmt.Fprintf(f, "%s %d\n", t.Name(), calls); err != nil {
		t.Errorf("note what muster served: %v", err)
	}
}

// clientAddr waits until muster has written its client address to the log file logName, and
// returns the address.
func clientAddr(t testing.TB, logName string) string {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		text, _ := os.ReadFile(logName)
		if _, rest, ok := strings.Cut(string(text), " client_addr="); ok {
			addr, _, _ := strings.Cut(rest, " ")
			return strings.TrimSpace(addr)
		}
	}
	t.Fatal("muster didn't say where it listens for clients")
	return ""
}
