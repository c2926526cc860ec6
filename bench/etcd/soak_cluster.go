package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/musterhq/muster/internal/testkit/testkube"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Files in the directory of a soak test. The first three have the names that `muster cert client soak` gives them.
const (
	caFile    = "soak-ca.crt"
	certFile  = "soak.crt"
	keyFile   = "soak.key"
	tokenFile = "token"
	backupDir = "backups"
	savedFile = backupDir + "/snapshot.db"
)

const soakQuota = "--quota-backend-bytes=2147483648" // etcd's default

// soakStore is the part of the soak test that differs between the systems.
type soakStore interface {
	// startMembers starts the members with mutual TLS on both ports, and writes the clients' certificate.
	startMembers(context.Context, system) error
	// takeBackups runs as long as the load, unless the system takes its own backups.
	takeBackups(context.Context) error
	verifyBackups(context.Context) error
}

func (t *soakTest) file(name string) string { return filepath.Join(t.dir, name) }

// start starts the cluster, connects to each member, and makes the first member the leader.
func (t *soakTest) start(ctx context.Context, store soakStore) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	sys, err := systemOf(t.result.System)
	if err := errors.Join(err, os.MkdirAll(t.file(backupDir), 0o700)); err != nil {
		return err
	}
	if err := store.startMembers(ctx, sys); err != nil {
		return err
	}
	ca, caErr := os.ReadFile(t.file(caFile))
	cert, err := tls.LoadX509KeyPair(t.file(certFile), t.file(keyFile))
	if err := errors.Join(caErr, err); err != nil {
		return err
	}
	t.tls = &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: x509.NewCertPool()}
	t.tls.RootCAs.AppendCertsFromPEM(ca)
	for _, m := range t.srv.Members {
		c, err := t.dial(m)
		if err != nil {
			return err
		}
		t.probes = append(t.probes, c)
	}
	return t.moveLeader(ctx, t.probes, 0)
}

// stop undoes start, even if start has failed.
func (t *soakTest) stop() {
	closeAll(t.probes)
	if t.srv != nil {
		t.srv.kill()
	}
}

// dial returns a client that uses the members in turn.
func (t *soakTest) dial(members ...*testproc.Member) (*clientv3.Client, error) {
	config := clientv3.Config{TLS: t.tls, Logger: zap.NewNop()}
	for _, m := range members {
		config.Endpoints = append(config.Endpoints, "https://"+m.Client)
	}
	return clientv3.New(config)
}

// soakMuster runs muster with a cluster token, continuous backups and a prefix quota.
type soakMuster struct{ *soakTest }

func (t soakMuster) startMembers(ctx context.Context, sys system) error {
	token, err := exec.CommandContext(ctx, t.binary, "token", "new").Output()
	if err := errors.Join(err, os.WriteFile(t.file(tokenFile), token, 0o600)); err != nil {
		return err
	}
	t.srv, err = startServers(sys, cluster{}, t.binary, t.dir, soakQuota, "--token-file="+t.file(tokenFile),
		"--backup-to="+t.file(backupDir), "--backup-every="+t.period().String(),
		fmt.Sprintf("--backup-keep=%dm", 4*t.period()/time.Minute), "--backup-grace=0s")
	if err != nil {
		return err
	}
	return t.await(ctx, func(ctx context.Context) error {
		return errors.Join(
			t.command(ctx, "cert", "client", "soak", "--ttl=30d", "--dir="+t.dir),
			t.command(ctx, "quota", "set", "/registry/events/", "--bytes=256MiB"),
			t.command(ctx, "quota", "set", soakObjects.prefix, fmt.Sprint("--keys=", 2*soakObjects.keys)))
	})
}

func (soakMuster) takeBackups(context.Context) error { return nil }

// verifyBackups has the cluster compare its data with a restored backup. It then reads the backups without the
// cluster, which fails if they have a gap.
func (t soakMuster) verifyBackups(ctx context.Context) error {
	if err := t.command(ctx, "backup", "verify"); err != nil {
		return err
	}
	return t.await(ctx, func(context.Context) error { // the cluster may delete an expired file during the command
		return t.command(ctx, "backup", "verify", "--from="+t.file(backupDir))
	})
}

// command runs a command of muster against the first member.
func (t soakMuster) command(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, t.binary, args...)
	cmd.Env = append(testproc.CleanEnv(os.Environ()),
		"MUSTER_ENDPOINT="+t.srv.Members[0].Client, "MUSTER_TOKEN_FILE="+t.file(tokenFile))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return nil
}

// soakEtcd runs etcd with one certificate for all members and clients, and saves snapshots as its backups.
type soakEtcd struct{ *soakTest }

func (t soakEtcd) startMembers(_ context.Context, sys system) error {
	cert, err := testkube.WriteCertificate(t.file(certFile), t.file(keyFile))
	if err := errors.Join(err, os.WriteFile(t.file(caFile), []byte(cert), 0o600)); err != nil {
		return err
	}
	files := &testproc.TLSFiles{CA: t.file(caFile), Cert: t.file(certFile), Key: t.file(keyFile)}
	sys.config.ClientTLS, sys.config.PeerTLS = files, files
	t.srv, err = startServers(sys, cluster{}, t.binary, t.dir, soakQuota)
	return err
}

func (t soakEtcd) takeBackups(ctx context.Context) error {
	return t.every(ctx, t.period(), func() error { return saveSnapshot(ctx, t.probes[0], t.file(savedFile)) })
}

// verifyBackups checks the SHA-256 at the end of the last snapshot.
func (t soakEtcd) verifyBackups(context.Context) error {
	saved, err := os.ReadFile(t.file(savedFile))
	if err != nil {
		return err
	}
	if sum := sha256.Sum256(saved[:max(0, len(saved)-sha256.Size)]); !bytes.HasSuffix(saved, sum[:]) {
		return fmt.Errorf("%s has a wrong checksum", t.file(savedFile))
	}
	return nil
}
