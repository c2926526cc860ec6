package clustercmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func certCACommand(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use: "ca", Short: "Print the certificate (PEM) with which clients verify the members",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		authorities, err := s.Authorities(ctx)
		if err != nil {
			return err
		}
		return s.Print(authorities, func(w io.Writer) { fmt.Fprint(w, admin.Trust{Authorities: authorities}.CA()) })
	})
}

func certStatusCommand(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use: "status", Short: "Show the cluster's authorities, and whether one is being replaced",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		trust, err := s.Trust(ctx)
		if err != nil {
			return err
		}
		return s.Print(trust, func(w io.Writer) {
			var rows [][]string
			for i, c := range trust.Authorities {
				state := "signs"
				if i > 0 {
					state = "old"
				}
				rows = append(rows, []string{state, c.Name, c.Fingerprint})
			}
			cmdline.Table(w, []string{"STATE", "NAME", "SHA-256"}, rows)
			if r := trust.Rotation; r != nil && r.Waits != "" {
				cmdline.Printf(w, "\nThe authority is being replaced. The old one can't be retired yet, because %s.\n", r.Waits)
			} else if len(rows) > 1 {
				fmt.Fprintf(w, "\nThe authority is being replaced. %s\n", afterRotation)
			}
		})
	})
}

const afterRotation = "Let every client with a certificate run `muster cert renew`, and give the others the new authority\n" +
	"(`muster cert ca`). Then run `muster cert retire`, which checks that it locks no client out.\n" +
	"A stolen certificate can be renewed too: to end it, run `muster cert revoke`."

func certRotateCommand(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use:   "rotate",
		Short: "Create a new authority; all certificates keep working",
		Long:  "Create a new authority, which signs from now on. Clients keep working with their files.\n\n" + afterRotation,
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		err := s.PrintDone(s.Rotate(ctx))
		if err == nil && !s.JSON() {
			fmt.Fprintln(s, afterRotation)
		}
		return err
	})
}

const afterRetirement = "Only the certificates that the old authority has signed end, with their connections. Those that\n" +
	"were issued or renewed since the rotation began stay valid, as do cluster tokens and passwords. To end\n" +
	"a stolen certificate, look at `muster cert list` and run `muster cert revoke`."

func certRetireCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retire",
		Short: "Stop trusting the old authority, unless that would lock a client out",
		Long: "Stop trusting the old authority. This can't be undone. Running clients go on, even if they know only\n" +
			"an earlier authority.\n\n" +
			"The members first ask the clients with old certificates to reconnect. The command is refused, and names\n" +
			"the clients, if a certificate was not renewed, or a client doesn't use its renewal. It is also refused\n" +
			"while a member can't tell, because it is down, has just started, or runs release 0.6.0.\n\n" + afterRetirement,
	}
	force := cmd.Flags().Bool("force", false,
		"after a theft: check nothing, and also lock out the clients that know only an earlier authority")
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		retire := s.Retire
		if *force {
			retire = s.ForceRetire
		}
		trust, err := s.Trust(ctx)
		if err != nil {
			return err
		}
		if err := s.PrintDone(s.Compare(ctx, s.Trust, retire, "there is no old authority")); err != nil {
			return err
		}
		if len(trust.Authorities) > 1 {
			fmt.Fprintln(p.Err, "warning: "+afterRetirement)
		}
		return nil
	})
}
