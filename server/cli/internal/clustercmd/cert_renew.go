package clustercmd

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func certRenewCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "renew [NAME]",
		Short: "Renew a client certificate with the certificate itself",
		Long: `Renew the files that ` + "`muster cert client NAME`" + ` has written, or those of --cert, --key and --cacert.
The command needs a quorum and a certificate that is still valid, but no cluster token or password.

The new certificate has the same user, key and lifetime. After ` + "`muster cert rotate`" + `, the new
authority signs it, and is added to the authority's file. Each file is replaced in one step.

Run it from a timer, three times or more in each lifetime. If it fails, the files keep working.
No renewal is valid after the end that --max-ttl has given the certificate.`,
	}
	dir := cmd.Flags().String("dir", ".", "directory with the files of NAME")
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		flags := cmd.Flags()
		switch {
		case flags.Changed("token-file"):
			return cmdline.Usagef("a certificate renews itself, without --token-file; with a cluster token, run `muster cert client NAME`")
		case len(args) == 0 && flags.Changed("dir"), len(args) == 1 && (flags.Changed("cert") || flags.Changed("key")):
			return cmdline.Usagef("give either NAME and perhaps --dir, or --cert and --key")
		case len(args) == 0:
			return nil
		}
		f := filesOf(args[0], *dir)
		if flags.Changed("cacert") {
			f.CA = flags.Lookup("cacert").Value.String()
		}
		return errors.Join(flags.Set("cert", f.Cert), flags.Set("key", f.Key), flags.Set("cacert", f.CA))
	}
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		var files ClientFiles
		if files.CA, files.Cert, files.Key = s.CertificateFiles(); files.Cert == "" {
			return cmdline.Usagef("give NAME, or --cert, --key and --cacert")
		}
		renewed, err := s.Renew(ctx)
		if err != nil {
			return withoutCertificate(err)
		}
		leaf, err := firstCertificate([]byte(renewed.Certificate))
		if err != nil {
			return fmt.Errorf("the response of %s: %w", s.Addr, err)
		}
		files.User, files.Serial, files.Expires = leaf.Subject.CommonName, renewed.Serial, renewed.Expires
		files.Ends = renewed.Ends
		// Replace the CA file first. The key doesn't change, and the old certificate works with the new CA file, so the
		// files stay consistent even if the command is killed.
		if files.CA != "" {
			err = replaceCertificates(files.CA, renewed.CA, isOwnAuthority(files.Cert, renewed.CA))
		}
		if err == nil {
			err = replaceCertificates(files.Cert, renewed.Certificate, func(*x509.Certificate) bool { return true })
		}
		if err != nil {
			return fmt.Errorf("write the renewed certificate: %w", err)
		}
		warnOfAnonymous(p, renewed)
		return s.Print(files, func(w io.Writer) {
			cmdline.Printf(w, "renewed %s %s\n", wording.ShellQuote(files.Cert), files.describe())
		})
	})
}

// isOwnAuthority returns a predicate that tells this cluster's current and former CAs from any others in the client's
// CA file. A CA matches if it is in the given PEM bundle or has signed a certificate in certFile.
func isOwnAuthority(certFile, current string) func(*x509.Certificate) bool {
	text, _ := os.ReadFile(certFile) // after an error, a retired authority stays in the file
	chain, authorities := certs.Parse(text), certs.Parse([]byte(current))
	return func(authority *x509.Certificate) bool {
		isSigned := func(cert *x509.Certificate) bool { return cert.CheckSignatureFrom(authority) == nil }
		return slices.ContainsFunc(authorities, authority.Equal) || slices.ContainsFunc(chain, isSigned)
	}
}

// replaceCertificates rewrites a PEM file: the certificates for which outdated returns true are replaced by the given
// ones. It keeps the file's other blocks, such as a key or another CA.
func replaceCertificates(path, certificates string, outdated func(*x509.Certificate) bool) error {
	old, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text := []byte(certificates)
	for block, rest := pem.Decode(old); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err != nil || !outdated(cert) {
			text = append(text, pem.EncodeToMemory(block)...)
		}
	}
	if bytes.Equal(text, old) {
		return nil
	}
	return replaceFile(path, text)
}

// replaceFile replaces the content of a file in one step. It follows symbolic links, and keeps the mode and the owner.
func replaceFile(path string, content []byte) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".muster-cert-")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, fsys.CopyAccess(f, info), f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // the first error matters
	}
	return err
}
