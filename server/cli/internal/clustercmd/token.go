package clustercmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

// Token returns the command `muster token`.
func Token(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create, list and revoke the cluster tokens with which nodes join",
		Long: `Nodes that start with the same cluster token form a cluster that issues its own certificates:

  muster token new > token
  muster serve --token-file token ...

Whoever has a valid cluster token can add a node, which receives all data, and acts as root with
the flag --token-file of the other commands. Keep it as secret as root's password. If you redirect
a new token to a file that all users can read, the command makes that file private.`,
	}
	cmd.AddCommand(tokenNewCommand(p), tokenCreateCommand(p), tokenAddCommand(p), tokenListCommand(p),
		tokenRevokeCommand(p), tokenWitnessCommand(p))
	return cmd
}

// tokenMaker registers the flag --ttl, and returns a function that creates a cluster token with that lifetime.
func tokenMaker(cmd *cobra.Command) func() (string, error) {
	ttl := config.Duration(cmd.Flags(), "ttl", 0,
		"how long the cluster token is valid, such as 1h or 7d (default: until it is revoked)")
	return func() (string, error) {
		if *ttl != 0 && *ttl < time.Second {
			return "", cmdline.Usagef("--ttl %v: must be at least 1s", *ttl)
		}
		return muster.NewToken(*ttl), nil
	}
}

func tokenNewCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "new",
		Short: "Print a cluster token for a new cluster",
		Long: "Print a cluster token for a new cluster. This command needs no running cluster. An existing\n" +
			"cluster accepts the token only after `muster token add`.",
		Args: cmdline.NoArgs,
	}
	newToken, out := tokenMaker(cmd), cmdline.NewPrinter(p.Out, cmd.Flags())
	cmd.RunE = func(*cobra.Command, []string) error {
		token, err := newToken()
		if err != nil {
			return err
		}
		return printToken(p, out, token)
	}
	return cmd
}

func tokenCreateCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create another cluster token for a running cluster, and print it",
	}
	newToken := tokenMaker(cmd)
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		token, err := newToken()
		if err != nil {
			return err
		}
		return addAndPrint(ctx, p, s, token)
	})
}

func tokenWitnessCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "witness NAME HOST:PORT",
		Short: "Create a token with which one witness joins, and print it",
		Long: `Create a witness token, and print it. With it one node can join, once, as the witness NAME:

  muster token witness w 192.0.2.3:2380 > w.token
  muster serve --token-file w.token --peer-listen 0.0.0.0:2380    # on the witness's machine

The members dial HOST:PORT; the witness opens no connection. It votes, but it gets no keys and no
secret of the cluster, and can change nothing. The token ends when the witness is removed.

If you run this command again with the same name or address, it revokes the earlier token, unless
a witness has already joined with that token.

The command waits until the cluster is founded and has a leader, for at most --timeout.`,
	}
	zone := cmd.Flags().String("zone", "", "failure domain of the witness, such as its rack or data center")
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		status, err := s.AwaitLeader(ctx)
		if err != nil {
			return err
		}
		token, err := muster.NewWitnessToken(pki.Witness{Cluster: status.Cluster, Name: args[0], Addr: args[1], Zone: *zone})
		if err != nil {
			return cmdline.Usagef("%s", strings.TrimPrefix(err.Error(), muster.ErrConfig.Error()+": "))
		}
		ctx, cancel := s.Timeout(cmd.Context()) // the wait must not leave this request too little time
		defer cancel()
		if err := addAndPrint(ctx, p, s, token); err != nil {
			return err
		}
		if slices.ContainsFunc(status.Members, func(m cluster.MemberStatus) bool { return m.Name == args[0] && m.Connected }) {
			info, _ := muster.ParseToken(token) // a new token is valid
			cmdline.Printf(p.Err, "warning: The witness %s is a running member, so it needs no new token. To keep the witness, run\n"+
				"`muster token revoke %s`. To replace it, start it with the new token and an empty data directory.\n", args[0], info.ID)
		}
		return nil
	})
}

// addAndPrint makes the cluster accept a new cluster token, and prints the token.
func addAndPrint(ctx context.Context, p *cmdline.Process, s *client.Session, token string) error {
	warnOfPlainToken(p, s)
	done, err := s.AddToken(ctx, token)
	if err != nil {
		return err
	}
	cmdline.Printf(p.Err, "%s\n", done.Done)
	return printToken(p, s.Printer, token)
}

func printToken(p *cmdline.Process, out *cmdline.Printer, token string) error {
	if err := makePrivate(cmdline.Unchecked(p.Out)); err != nil {
		cmdline.Printf(p.Err, "warning: other users can read the file that gets the token: %v\n", err)
	}
	info, _ := muster.ParseToken(token) // a new token is valid
	return out.Print(struct {
		Token   string    `json:"token"`
		ID      string    `json:"id"`
		Expires time.Time `json:"expires,omitzero"`
	}{token, info.ID, info.Expires}, func(w io.Writer) { fmt.Fprintln(w, token) })
}

// makePrivate removes the permissions of group and others if w is a regular file that is open to all users, as a shell
// creates it. A file that is open only to a group keeps its mode: that is how a service gets the token.
func makePrivate(w io.Writer) error {
	f, ok := w.(*os.File)
	if !ok || runtime.GOOS == "windows" {
		return nil
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Mode()&0o007 == 0 {
		return err
	}
	return f.Chmod(info.Mode() &^ 0o077)
}

func warnOfPlainToken(p *cmdline.Process, s *client.Session) {
	if slices.ContainsFunc(s.Endpoints, client.IsPlainRemote) {
		fmt.Fprintln(p.Err, "warning: the cluster token is sent without TLS")
	}
}

func tokenAddCommand(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use:   "add FILE",
		Short: "Make the cluster accept the cluster token in a file; - is standard input",
	}, func(ctx context.Context, s *client.Session, args []string) (err error) {
		var token string
		if args[0] == "-" {
			token, err = config.DecodeToken(p.In)
		} else {
			token, err = config.ReadToken(args[0])
			if warning := config.TokenFileWarning(args[0], token); err == nil && warning != "" {
				cmdline.Printf(p.Err, "warning: %s\n", warning)
			}
		}
		if err != nil {
			return cmdline.Usagef("%w", err)
		}
		ctx, cancel := s.Timeout(context.WithoutCancel(ctx)) // the time to type the token does not count against --timeout
		defer cancel()
		warnOfPlainToken(p, s)
		add := func(ctx context.Context) (admin.Done, error) { return s.AddToken(ctx, token) }
		return s.PrintDone(s.Compare(ctx, s.Trust, add, "the cluster accepts this token already"))
	})
}

func tokenListCommand(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use: "list", Short: "List the IDs of the cluster tokens, and whether they are valid",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		trust, err := s.Trust(ctx)
		if err != nil {
			return err
		}
		return s.Print(trust.Tokens, func(w io.Writer) {
			var rows [][]string
			for _, t := range trust.Tokens {
				note := ""
				if t.ID == s.TokenID() {
					note = "used by this command"
				} else if t.Witness.Addr != "" {
					note = "only for the witness " + t.Witness.Name + " at " + t.Witness.Addr
				}
				rows = append(rows, []string{
					t.ID, tokenState(t), cmdline.TimeOr(t.Added, "-"), cmdline.TimeOr(t.Expires, "never"),
					describeOrigin(t.Origin), note,
				})
			}
			cmdline.Table(w, []string{"ID", "STATE", "ADDED", "EXPIRES", "ADDED BY", ""}, rows)
		})
	})
}

func tokenState(t pki.TokenInfo) string {
	switch {
	case t.Revoked:
		return "revoked"
	case !t.Expires.IsZero() && time.Now().After(t.Expires):
		return "expired"
	}
	return "valid"
}

func tokenRevokeCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke ID",
		Short: "Make the cluster refuse a cluster token for good",
		Long: "Make the cluster refuse a cluster token for good. `muster token list` shows the IDs.\n\n" +
			"Members that have joined with the token stay, and client certificates that were issued with\n" +
			"it stay valid. To remove a member, run `muster remove`. `muster cert list` shows which\n" +
			"certificates were issued with the token, and `muster cert revoke` ends them.",
	}
	force := cmd.Flags().Bool("force", false, "revoke the cluster token of this command even if it is the last valid one")
	return client.Command(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		id := strings.ToLower(strings.TrimSpace(args[0]))
		if info, err := muster.ParseToken(id); err == nil {
			id = info.ID
		} else if id == "" || config.HideTokens(id) != id { // a part of a token must not be sent, because paths are logged
			return cmdline.Usagef("want the ID of a cluster token, as `muster token list` shows it")
		}
		trust, err := s.Trust(ctx)
		if err != nil {
			return err
		}
		wasRevoked := slices.ContainsFunc(trust.Tokens, func(t pki.TokenInfo) bool { return t.ID == id && t.Revoked })
		valid := slices.DeleteFunc(trust.Tokens, func(t pki.TokenInfo) bool { return tokenState(t) != "valid" || t.Witness.Addr != "" })
		wasValid := slices.ContainsFunc(valid, func(t pki.TokenInfo) bool { return t.ID == id })
		isLast := wasValid && len(valid) == 1
		if isLast && id == s.TokenID() && !*force {
			return cmdline.WithHint(fmt.Errorf("%s is the last valid cluster token, and this command uses it; nothing was changed", id),
				"Run `muster token create` first, and keep its output. With --force the token is revoked anyway:\n"+
					"no node can join then, and you need a certificate or root's password to create another token.")
		}
		done, err := s.RevokeToken(ctx, id)
		s.AlreadySo(err == nil && wasRevoked, "the token %s was revoked earlier", id)
		if err := s.PrintDone(done, err); err != nil {
			return err
		}
		if isLast {
			fmt.Fprintln(p.Err,
				"warning: No valid cluster token is left, so no node can join. `muster token create` prints a new one.")
		} else if wasValid {
			fmt.Fprintln(p.Err,
				"warning: A member that runs with this cluster token can't join again after losing its disk. Give it a valid one.")
		}
		return nil
	})
}
