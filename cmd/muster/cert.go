package main

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/config"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

func (a *app) certCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cert",
		Short: "Issue client certificates, and replace the cluster's authority",
		Long: `A cluster that was started with a token has its own certificate authority. The first
administrator gets a certificate with the token:

  muster cert client root --token-file token

To replace the authority, run ` + "`muster cert rotate`" + `, give all clients new files, and run
` + "`muster cert retire`" + `. That is also how client certificates are revoked.`,
	}
	cmd.AddCommand(a.certCACommand(), a.certClientCommand(), a.certStatusCommand(), a.certRotateCommand(), a.certRetireCommand())
	return cmd
}

func (a *app) certCACommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use: "ca", Short: "Print the certificate (PEM) with which clients verify the members", Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		authorities, err := s.Authorities(ctx)
		if err != nil {
			return err
		}
		return s.print(authorities, func(w io.Writer) { fmt.Fprint(w, admin.Trust{Authorities: authorities}.CA()) })
	})
}

// clientFiles is the result of `muster cert client`.
type clientFiles struct {
	User    string    `json:"user"`
	Expires time.Time `json:"expires"`
	Cert    string    `json:"cert"`
	Key     string    `json:"key"`
	CA      string    `json:"cacert"`
}

// unsafeInFileName matches what is replaced in a user's name, to get a file name that needs no quotes.
var unsafeInFileName = regexp.MustCompile(`^[.-]|[^\pL\pN_.@+-]`)

func (a *app) certClientCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "client NAME",
		Short: "Issue a certificate for a user, and write it to files",
		Long: `Issue a certificate for the user NAME. The key is created on this machine, and is not sent.
The command writes NAME.crt, NAME.key and NAME-ca.crt. Run it again to renew them.
It needs a quorum, so renew a certificate well before it expires.

While authentication is disabled, every certificate gives full access. Afterwards it gives
the permissions of the user, who need not have a password.`,
		Args: wantArgs(1, 1),
	}
	ttl := config.Duration(cmd.Flags(), "ttl", 24*time.Hour, "how long the certificate is valid, such as 12h or 7d")
	dir := cmd.Flags().String("dir", ".", "directory for the files")
	force := cmd.Flags().Bool("force", false, "also replace files that this command has not written")
	return a.clientCommand(cmd, func(ctx context.Context, s *session, args []string) error {
		if args[0] == "" || *ttl < time.Second {
			return exit.Usagef("NAME must not be empty, and --ttl must be at least 1s")
		}
		base := filepath.Join(*dir, unsafeInFileName.ReplaceAllString(args[0], "_"))
		files := clientFiles{User: args[0], Cert: base + ".crt", Key: base + ".key", CA: base + "-ca.crt"}
		if err := files.checkRenewal(); err != nil && !*force {
			return exit.WithHint(err, "Choose another directory with --dir, or replace the files with --force.")
		}
		issued, key, err := s.IssueWithKey(ctx, args[0], *ttl)
		if err != nil {
			return err
		}
		files.Expires = issued.Expires
		if err := files.write(issued, key); err != nil {
			return fmt.Errorf("write the certificate: %w", err)
		}
		return s.print(files, func(w io.Writer) { files.printUsage(w, s.Addr) })
	})
}

// checkRenewal returns an error if one of the files exists, unless an earlier run has written them for the user.
func (f clientFiles) checkRenewal() error {
	text, _ := os.ReadFile(f.Cert) // a file that can't be read is not replaced
	if block, _ := pem.Decode(text); block != nil {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err == nil && cert.Subject.CommonName == f.User && client.IssuedByCluster(cert) {
			return nil
		}
	}
	for _, path := range []string{f.Cert, f.Key, f.CA} {
		if _, err := os.Lstat(path); err == nil {
			return fmt.Errorf("%s exists, and is not from an earlier certificate for %s", path, f.User)
		}
	}
	return nil
}

// write replaces the files. It writes all of them to a temporary directory and then renames them, so that an
// error leaves no partial file, and a client never reads one.
func (f clientFiles) write(issued admin.Certificate, key []byte) error {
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

// printUsage prints how clients use the files. endpoint is the address that has issued them.
func (f clientFiles) printUsage(w io.Writer, endpoint string) {
	url := cluster.URL(endpoint)
	if !strings.HasPrefix(url, "https://") {
		url = "https://HOST:PORT"
	}
	cert, key, ca := shellWord(f.Cert), shellWord(f.Key), shellWord(f.CA)
	flags := fmt.Sprintf("--cacert %s --cert %s --key %s", ca, cert, key)
	printf(w, "wrote %s, %s and %s for the user %s, valid until %s\n\n", cert, key, ca, f.User, dateOr(f.Expires, "-"))
	printf(w, "  muster status --endpoint %s %s\n", url, flags)
	printf(w, "  etcdctl --endpoints %s %s member list\n", url, flags)
	printf(w, "  curl %s %s/v1/status\n\n", flags, url)
	bundle := shellWord(strings.TrimSuffix(f.Cert, ".crt") + ".p12")
	printf(w, "For %s/console, import %s as an authority into the browser, and the result of:\n\n", url, ca)
	printf(w, "  openssl pkcs12 -export -in %s -inkey %s -out %s\n", cert, key, bundle)
}

var plainWord = regexp.MustCompile(`^[\pL\pN_./@+-]+$`)

// shellWord returns s as one word for a shell.
func shellWord(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

func (a *app) certStatusCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use: "status", Short: "Show the cluster's authorities, and whether one is being replaced", Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		trust, err := s.Trust(ctx)
		if err != nil {
			return err
		}
		return s.print(trust, func(w io.Writer) {
			var rows [][]string
			for i, c := range trust.Authorities {
				state := "signs"
				if i > 0 {
					state = "old"
				}
				rows = append(rows, []string{state, c.Name, c.Fingerprint})
			}
			table(w, []string{"STATE", "NAME", "SHA-256"}, rows)
			if len(rows) > 1 {
				fmt.Fprintf(w, "\nThe authority is being replaced. %s\n", afterRotation)
			}
		})
	})
}

const afterRotation = "Give every client the new authority (`muster cert ca`) and, if it has one,\n" +
	"a new certificate (`muster cert client`). Then run `muster cert retire`."

func (a *app) certRotateCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "rotate",
		Short: "Create a new authority; all certificates keep working",
		Long:  "Create a new authority, which signs from now on. Clients keep working with their files.\n\n" + afterRotation,
		Args:  noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		err := s.printDone(s.Rotate(ctx))
		if err == nil && !s.json() {
			fmt.Fprintln(s, afterRotation)
		}
		return err
	})
}

const afterRetirement = "Client certificates and authority files from before `muster cert rotate` no longer work, and\n" +
	"connections that use such a certificate are closed. Tokens and passwords stay valid."

func (a *app) certRetireCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "retire",
		Short: "Stop trusting the old authority, and all certificates that it has signed",
		Long:  "Stop trusting the old authority. This can't be undone.\n\n" + afterRetirement,
		Args:  noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		trust, err := s.Trust(ctx)
		if err != nil {
			return err
		}
		if err := s.printDone(s.Retire(ctx)); err != nil {
			return err
		}
		if len(trust.Authorities) > 1 {
			fmt.Fprintln(a.err, "warning: "+afterRetirement)
		}
		return nil
	})
}
