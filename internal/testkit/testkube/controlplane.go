// Package testkube runs the control plane of Kubernetes as processes, for tests and benchmarks, and sends it
// requests in JSON. The programs must be on the PATH. The caller provides the store, and simulates the nodes.
package testkube

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Host is the name under which pods know the API server.
const Host = "kubernetes.default.svc"

// LessGC is an environment variable with which the programs of Kubernetes use more memory and less CPU time.
const LessGC = "GOGC=400"

// Config describes a control plane.
type Config struct {
	Dir        string   // for logs and credentials
	Kubeconfig string   // path of the file to write for kubectl and other clients
	Port       string   // of the API server, which listens on 127.0.0.1 by default
	Store      []string // client URLs of the store's members

	OnlyAPIServer bool     // leaves out the scheduler and the controller manager
	Env           []string // further environment variables for all programs

	// Further flags for each program. They override the flags of this package.
	APIServer, Scheduler, ControllerManager []string
}

// ControlPlane is a running kube-apiserver, kube-scheduler and kube-controller-manager.
type ControlPlane struct {
	Certificate string // of the API server, self-signed, in PEM

	dir, url, token string
	env             []string
	client          *http.Client
	processes       []*testproc.Process
}

// Start starts a control plane, and waits until its API server is ready. On an error no process is left running.
func Start(ctx context.Context, c Config) (*ControlPlane, error) {
	p := &ControlPlane{dir: c.Dir, url: "https://127.0.0.1:" + c.Port, token: rand.Text(), env: c.Env}
	if err := p.writeCredentials(c.Kubeconfig); err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(p.Certificate))
	p.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	if err := p.startAll(ctx, c); err != nil {
		_ = p.Stop() // err has the output of a process that has ended
		return nil, err
	}
	return p, nil
}

func (p *ControlPlane) startAll(ctx context.Context, c Config) error {
	err := p.start("kube-apiserver", []string{
		"--etcd-servers=" + strings.Join(c.Store, ","),
		"--bind-address=127.0.0.1",
		"--secure-port=" + c.Port,
		"--tls-cert-file=" + p.file("cert"),
		"--tls-private-key-file=" + p.file("key"),
		"--token-auth-file=" + p.file("tokens"),
		"--service-account-issuer=https://" + Host,
		"--service-account-key-file=" + p.file("cert"),
		"--service-account-signing-key-file=" + p.file("key"),
		"--authorization-mode=RBAC",
		"--service-cluster-ip-range=10.96.0.0/16",
	}, c.APIServer)
	if err != nil {
		return err
	}
	if err := p.Await(ctx, func() error { return p.Call(ctx, "GET", "/readyz", "", nil) }); err != nil {
		return fmt.Errorf("kube-apiserver isn't ready: %w", err)
	}
	if c.OnlyAPIServer {
		return nil
	}
	common := []string{"--kubeconfig=" + c.Kubeconfig, "--secure-port=0"}
	plugins := []string{"--flex-volume-plugin-dir=" + p.file("plugins")}
	return errors.Join(
		p.start("kube-scheduler", common, c.Scheduler),
		p.start("kube-controller-manager", common, plugins, c.ControllerManager))
}

func (p *ControlPlane) file(name string) string { return filepath.Join(p.dir, name) }

func (p *ControlPlane) start(program string, args ...[]string) error {
	process := &testproc.Process{Log: p.file(program + ".log"), Env: p.env}
	if err := process.Start(program, slices.Concat(args...)...); err != nil {
		return err
	}
	p.processes = append(p.processes, process)
	return nil
}

// Await polls until ready returns nil, a control plane process exits, or ctx is done.
func (p *ControlPlane) Await(ctx context.Context, ready func() error) error {
	return testproc.AwaitEvery(ctx, 100*time.Millisecond, ready, p.processes...)
}

// Stop kills the programs. It returns an error if one of them had ended by itself.
func (p *ControlPlane) Stop() (err error) {
	for _, process := range slices.Backward(p.processes) {
		err = errors.Join(err, process.Alive())
		process.Kill()
	}
	return err
}

// WriteCertificate writes a self-signed certificate for Host and 127.0.0.1, and its key. It returns the certificate in
// PEM. Both servers and clients can use it.
func WriteCertificate(certFile, keyFile string) (string, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: Host},
		NotBefore:   time.Now().Add(-time.Hour),
		NotAfter:    time.Now().AddDate(1, 0, 0),
		DNSNames:    []string{Host},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(certErr, err); err != nil {
		return "", err
	}
	encoded := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	return string(encoded), errors.Join(
		os.WriteFile(certFile, encoded, 0o600),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600))
}

// writeCredentials writes the API server's certificate and key, and the administrator's token and kubeconfig.
func (p *ControlPlane) writeCredentials(kubeconfig string) (err error) {
	if p.Certificate, err = WriteCertificate(p.file("cert"), p.file("key")); err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(p.file("tokens"), []byte(p.token+",admin,admin,system:masters\n"), 0o600),
		os.WriteFile(kubeconfig, fmt.Appendf(nil, `apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: %q, certificate-authority-data: %q, disable-compression: true}}]
users: [{name: test, user: {token: %q}}]`, p.url, base64.StdEncoding.EncodeToString([]byte(p.Certificate)), p.token), 0o600))
}
