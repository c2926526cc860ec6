package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

// Cert returns the command `muster cert`.
func Cert(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cert",
		Short: "Issue, renew and revoke client certificates, and replace the authority",
		Long: `A cluster that was started with a cluster token has its own certificate authority. The first
administrator gets a certificate with the cluster token:

  muster cert client root --token-file token

A certificate renews itself with ` + "`muster cert renew`. If one was stolen, run `muster cert revoke`" + `.

To replace the authority, run ` + "`muster cert rotate`" + `, let all clients renew their files, and run
` + "`muster cert retire`.",
	}
	cmd.AddCommand(certCACommand(p), certClientCommand(p), certRenewCommand(p), certListCommand(p), certRevokeCommand(p),
		certStatusCommand(p), certRotateCommand(p), certRetireCommand(p))
	return cmd
}

// ClientFiles is the result of `muster cert client` and `muster cert renew`.
type ClientFiles struct {
	User    string    `json:"user"`
	Serial  string    `json:"serial,omitempty"`
	Expires time.Time `json:"expires"`
	Ends    time.Time `json:"ends,omitzero"`
	Cert    string    `json:"cert"`
	Key     string    `json:"key"`
	CA      string    `json:"cacert"`
}

// unsafeInFileName matches the characters to replace when a user name is turned into a shell-safe file name.
var unsafeInFileName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[.-]|[^\pL\pN_.@+-]`)
})

// filesOf returns the paths of a user's certificate, key and CA file in dir.
func filesOf(user, dir string) ClientFiles {
	base := filepath.Join(dir, unsafeInFileName().ReplaceAllString(user, "_"))
	return ClientFiles{User: user, Cert: base + ".crt", Key: base + ".key", CA: base + "-ca.crt"}
}

// withoutCertificate turns an "outcome unknown" error of a request for a certificate into a plain failure. The
// cluster may have issued the certificate, but no file has changed, so the user can simply retry.
func withoutCertificate(err error) error {
	if cmdline.ExitCodeOf(err) == cmdline.ExitUnknown {
		return &cmdline.ExitError{Err: err, Code: cmdline.ExitFailed, Hint: "No file was changed. Run the command again."}
	}
	return err
}

// warnOfAnonymous warns if the certificate was issued to an anonymous caller, and so will be revoked early.
func warnOfAnonymous(p *cmdline.Process, issued admin.Certificate) {
	if issued.Warning != "" {
		cmdline.Printf(p.Err,
			"warning: This certificate is temporary: %s.\nFor one that lasts, run `muster cert client` with --token-file.\n",
			issued.Warning)
	}
}

func certClientCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "client NAME",
		Short: "Issue a certificate for a user, and write it to files",
		Long: `Issue a certificate for the user NAME. The key is created on this machine, and is not sent.
The command writes NAME.crt, NAME.key and NAME-ca.crt. ` + "`muster cert renew NAME`" + ` renews them.
Both commands need a quorum, so renew a certificate well before it expires.

While authentication is disabled, every certificate gives access to all keys. Afterwards it gives
the permissions of the user, who need not have a password. Deleting the user revokes it.
Only the certificate of root, or of a user with the role root, changes the cluster, its users and
its credentials. Any other certificate only renews itself.

--ttl doesn't limit renewals; --max-ttl does. With --proxy the certificate stands for no user,
as ` + "`etcd grpc-proxy`" + ` demands, and NAME only names the files.`,
	}
	ttl := config.Duration(cmd.Flags(), "ttl", 24*time.Hour, "how long the certificate is valid, such as 12h or 7d")
	maxTTL := config.Duration(cmd.Flags(), "max-ttl", 0,
		"time until the certificate's end, which no renewal passes (default: no end)")
	proxy := cmd.Flags().Bool("proxy", false, "issue a certificate without a user, for etcd's grpc-proxy")
	dir := cmd.Flags().String("dir", ".", "directory for the files")
	force := cmd.Flags().Bool("force", false, "also replace files that this command has not written")
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		if args[0] == "" || *ttl < time.Second {
			return cmdline.Usagef("NAME must not be empty, and --ttl must be at least 1s")
		}
		if cmd.Flags().Changed("max-ttl") && *maxTTL < time.Second {
			return cmdline.Usagef("--max-ttl must be at least 1s")
		}
		files := filesOf(args[0], *dir)
		if *proxy {
			files.User = ""
		}
		if err := files.checkRenewal(); err != nil && !*force {
			return cmdline.WithHint(err, "Choose another directory with --dir, or replace the files with --force.")
		}
		issued, key, err := s.IssueWithKey(ctx, pki.Terms{User: files.User, Proxy: *proxy, TTL: *ttl, MaxTTL: *maxTTL})
		if err != nil {
			return withoutCertificate(err)
		}
		warnOfAnonymous(p, issued)
		files.Serial, files.Expires, files.Ends = issued.Serial, issued.Expires, issued.Ends
		if err := files.write(issued, key); err != nil {
			return fmt.Errorf("write the certificate: %w", err)
		}
		return s.Print(files, func(w io.Writer) { files.printUsage(w, s.Addr) })
	})
}

// checkRenewal returns an error if writing f would overwrite existing files, unless this is a renewal: the existing
// certificate was issued by the cluster for the same user.
func (f ClientFiles) checkRenewal() error {
	text, _ := os.ReadFile(f.Cert) // a file that can't be read is not replaced
	if cert, err := firstCertificate(text); err == nil && cert.Subject.CommonName == f.User && client.IssuedByCluster(cert) {
		return nil
	}
	for _, path := range []string{f.Cert, f.Key, f.CA} {
		if _, err := os.Lstat(path); err == nil {
			return fmt.Errorf("%s exists, and is not from an earlier certificate for %s", path, cmp.Or(f.User, "a proxy"))
		}
	}
	return nil
}

// write replaces the files. It writes all of them to a temporary directory and then renames them, so that an
// error leaves no partial file, and a client never reads one.
func (f ClientFiles) write(issued admin.Certificate, key []byte) error {
	dir := filepath.Dir(f.Cert)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	staging, err := os.MkdirTemp(dir, ".muster-cert-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(staging) }() // the files are complete, or another error is returned
	staged := func(path string) string { return filepath.Join(staging, filepath.Base(path)) }
	err = errors.Join(
		os.WriteFile(staged(f.CA), []byte(issued.CA), 0o644),
		os.WriteFile(staged(f.Key), key, 0o600),
		os.WriteFile(staged(f.Cert), []byte(issued.Certificate), 0o644),
	)
	for _, path := range []string{f.Cert, f.Key, f.CA} {
		if err == nil {
			err = os.Rename(staged(path), path)
		}
	}
	return err
}

// describe says for whom and how long the certificate is valid.
func (f ClientFiles) describe() string {
	text := "for a proxy"
	if f.User != "" {
		text = "for the user " + f.User
	}
	text += ", valid until " + cmdline.TimeOr(f.Expires, "-")
	if !f.Ends.IsZero() {
		text += "; no renewal is valid after " + cmdline.TimeOr(f.Ends, "-")
	}
	return text
}

// printUsage prints how clients use the certificate files. endpoint is the member that issued the certificate.
func (f ClientFiles) printUsage(w io.Writer, endpoint string) {
	url := address.URL(endpoint)
	if !strings.HasPrefix(url, "https://") {
		url = "https://HOST:PORT"
	}
	cert, key, ca := wording.ShellQuote(f.Cert), wording.ShellQuote(f.Key), wording.ShellQuote(f.CA)
	flags := fmt.Sprintf("--cacert %s --cert %s --key %s", ca, cert, key)
	cmdline.Printf(w, "wrote %s, %s and %s %s\n\n", cert, key, ca, f.describe())
	if addr, _ := address.Parse(url); address.IsLoopback(addr.Host) {
		cmdline.Printf(w, "On another machine, replace %s with the host of a member:\n\n", addr.Host)
	}
	if f.User == "" {
		cmdline.Printf(w, "  etcd grpc-proxy start --endpoints %s %s\n", url, flags)
		cmdline.Printf(w, "  muster cert renew --endpoint %s %s\n", url, flags)
		return
	}
	cmdline.Printf(w, "  muster status --endpoint %s %s\n", url, flags)
	cmdline.Printf(w, "  etcdctl --endpoints %s %s member list\n", url, flags)
	cmdline.Printf(w, "  curl %s %s/v1/status\n", flags, url)
	cmdline.Printf(w, "  muster cert renew --endpoint %s %s\n\n", url, flags)
	bundle := wording.ShellQuote(strings.TrimSuffix(f.Cert, ".crt") + ".p12")
	cmdline.Printf(w, "For %s/console, give the browser the result of:\n\n", url)
	cmdline.Printf(w, "  openssl pkcs12 -export -in %s -inkey %s -out %s\n\n", cert, key, bundle)
	cmdline.Printf(w,
		"The browser warns of the member's certificate; add an exception for that one address. Keep %s out of\n"+
			"browsers and of the system's authorities: it would let each member pose as any web site.\n", ca)
}
