package clustercmd

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/textfile"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

const incompleteList = "A certificate from release 0.3.0, or newer than a restored backup, is shown only once it has been used.\n" +
	"`muster cert revoke --all` ends those too."

func certListCommand(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use:   "list",
		Short: "List the client certificates that have not expired",
		Long:  "List the client certificates that have not expired. A certificate and its renewals have one line,\nwhich shows the newest.",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		list, err := s.Certificates(ctx)
		if err != nil {
			return err
		}
		return s.Print(list, func(w io.Writer) {
			var rows [][]string
			for _, c := range list.Certificates {
				state := "valid"
				if c.Revoked {
					state = "revoked"
				}
				if c.Proxy {
					c.User = "(proxy)"
				}
				rows = append(rows, []string{
					c.Serial, cmp.Or(c.User, "-"), state, cmdline.TimeOr(c.Expires, "-"), strconv.Itoa(c.Renewals),
					c.Authority, cmdline.TimeOr(c.Ends, "never"), describeOrigin(c.Origin),
				})
			}
			cmdline.Table(w, []string{"SERIAL", "USER", "STATE", "EXPIRES", "RENEWALS", "AUTHORITY", "ENDS", "OBTAINED BY"}, rows)
			if list.Incomplete {
				fmt.Fprintf(w, "\n%s\n", incompleteList)
			}
		})
	})
}

func describeOrigin(o pki.Origin) string {
	if o.Anonymous() {
		return o.By + ", while " + o.Address + " is open"
	}
	if o.Via != "" {
		return o.By + ", via " + o.Via
	}
	return cmp.Or(o.By, "-")
}

func certRevokeCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke SERIAL|FILE",
		Short: "End a client certificate, its renewals, and all that it has obtained",
		Long: "End a client certificate for good, with all its earlier and later renewals. Give its serial number,\n" +
			"as `muster cert list` shows it, or its file. Each member closes the certificate's connections within\n" +
			"a second after it has applied the revocation. A member that is cut off does so when it returns.\n\n" +
			"The certificates and cluster tokens that were obtained with it end too, and so does all that those\n" +
			"have obtained. Only the cluster token that this command uses is kept, with all that it has obtained.",
		Args: cmdline.Args(0, 1),
	}
	all := cmd.Flags().Bool("all", false, "revoke all client certificates, even those that are not listed")
	unlisted := cmd.Flags().Bool("unlisted", false,
		"revoke SERIAL even if it is not listed, because it is from release 0.3.0 or newer than a restored backup")
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		if *all == (len(args) == 1) {
			return cmdline.Usagef("give either a serial number, a certificate's file, or --all")
		}
		credentials := func(ctx context.Context) (any, error) {
			list, listErr := s.Certificates(ctx)
			trust, trustErr := s.Trust(ctx)
			return []any{list, trust.Tokens}, cmp.Or(listErr, trustErr)
		}
		if *all {
			return s.PrintDone(s.Compare(ctx, credentials, s.RevokeAll, "there is no valid client certificate"))
		}
		revokeOne := func(ctx context.Context) (admin.Revocation, error) { return revoke(ctx, s, args[0], *unlisted) }
		r, err := s.Compare(ctx, credentials, revokeOne, "the certificate was revoked earlier")
		if err != nil {
			return err
		}
		r.Done = cmp.Or(s.Already, r.Done)
		return s.Print(r, func(w io.Writer) { cmdline.Printf(w, "%s\n", r.Done) })
	})
}

// revoke revokes the certificate that arg names: a file, or a serial number in one of the forms that openssl prints.
func revoke(ctx context.Context, s *client.Session, arg string, unlisted bool) (admin.Revocation, error) {
	text, err := textfile.Read(arg, 1<<20)
	if err == nil {
		cert, err := firstCertificate(text)
		if err != nil {
			return admin.Revocation{}, cmdline.Usagef("%s: %w", arg, err)
		}
		return s.Revoke(ctx, cert)
	}
	digits := strings.NewReplacer("serial=", "", "0x", "", ":", "").Replace(strings.TrimSpace(arg))
	serial, ok := new(big.Int).SetString(digits, 16)
	if !ok || serial.Sign() <= 0 {
		// The error doesn't repeat the argument, which may be a token.
		return admin.Revocation{}, cmdline.Usagef("the argument is neither a serial number of `muster cert list` nor a file that can be read")
	}
	return s.RevokeSerial(ctx, serial, unlisted)
}

// firstCertificate returns the first certificate in a PEM text.
func firstCertificate(text []byte) (*x509.Certificate, error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			return x509.ParseCertificate(block.Bytes)
		}
	}
	return nil, errors.New("there is no certificate in PEM")
}
