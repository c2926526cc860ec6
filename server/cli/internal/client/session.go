package client

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// Session holds what a command needs to send requests to a member.
type Session struct {
	*Client
	*cmdline.Printer
	Style Style // of --write-out
	hex   bool  // print keys and values in hexadecimal
	Etcd  *Conn // set by APICommand
	Local bool  // the command doesn't contact the cluster, so errors are printed without `muster why`

	stderr io.Writer
}

// SessionFunc carries out a command with its positional arguments.
type SessionFunc func(ctx context.Context, s *Session, args []string) error

// Command adds the flags for connecting to a member to cmd, and makes cmd call
// run. The context of run ends after --timeout. If cmd.Args is nil, the arguments must match cmd.Use.
func Command(p *cmdline.Process, cmd *cobra.Command, run SessionFunc) *cobra.Command {
	return CommandWith(p, New(cmd.Flags(), p.Network), cmd, run)
}

// NeedsServer wraps the function of a command that needs the muster server. If the endpoint belongs to a
// program that embeds only the library, the error explains that.
func NeedsServer(run SessionFunc) SessionFunc {
	return func(ctx context.Context, s *Session, args []string) error {
		err := run(ctx, s, args)
		if s.Local {
			return err
		}
		return s.ExplainLibrary(ctx, err)
	}
}

// ServerCommand is like Command, for a command that needs etcd's API.
func ServerCommand(p *cmdline.Process, cmd *cobra.Command, run SessionFunc) *cobra.Command {
	return Command(p, cmd, NeedsServer(run))
}

const localFlag = "local-flag"

// LocalWith declares that cmd contacts no cluster if the named flag is set. The command then reads no credentials,
// and must not use the session's client.
func LocalWith(cmd *cobra.Command, flag string) {
	cmd.Annotations = map[string]string{localFlag: flag}
}

// CommandWith is like Command, but takes a client whose flags are already registered.
func CommandWith(p *cmdline.Process, c *Client, cmd *cobra.Command, run SessionFunc) *cobra.Command {
	s := &Session{Client: c, Printer: cmdline.NewPrinter(p.Out, cmd.Flags()), stderr: p.Err}
	style := config.Kind[Style]{Name: "string", Parse: parseStyle}
	style.VarP(cmd.Flags(), &s.Style, "write-out", "w", "print as etcdctl does: simple, json, fields or protobuf")
	cmd.Flags().BoolVar(&s.hex, "hex", false, "print keys and values in hexadecimal")
	cmd.Flag("write-out").Hidden, cmd.Flag("hex").Hidden = true, true
	if cmd.Args == nil {
		cmd.Args = cmdline.ArgsOf(cmd.Use)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if s.Local = cmd.Flags().Changed(cmd.Annotations[localFlag]); !s.Local {
			if err := s.Complete(cmd.Flags(), p.Env, p.In, p.Err); err != nil {
				return err
			}
		}
		if cmd.Flags().Changed("output") && s.Style != OwnStyle {
			return cmdline.Usagef("--output and --write-out can't be used together")
		}
		if s.Style == JSONStyle {
			s.Format = "json"
		}
		ctx, cancel := s.Timeout(cmd.Context())
		defer cancel()
		return s.withReasons(ctx, run(ctx, s, args))
	}
	return cmd
}

// APICommand is like ServerCommand, but also sets up Session.Etcd for etcd API requests. The --timeout flag applies to
// each request rather than to the whole command, so slow input or output can't cause a timeout.
func APICommand(p *cmdline.Process, cmd *cobra.Command, run SessionFunc) *cobra.Command {
	ServerCommand(p, cmd, func(_ context.Context, s *Session, args []string) error {
		s.Etcd = s.Conn()
		s.Etcd.Warn = func(err error) { cmdline.Printf(p.Err, "muster: still trying: %v\n", err) }
		defer s.Etcd.Close()
		return run(cmd.Context(), s, args)
	})
	cmd.Flag("write-out").Hidden = false
	return cmd
}

// withReasons adds the output of `muster why` to the error of a command that has timed out.
func (s *Session) withReasons(ctx context.Context, err error) error {
	if s.Local {
		return err
	}
	endpoint, why := s.Explain(ctx, err)
	if why == nil {
		return err
	}
	var hint strings.Builder
	if e, ok := errors.AsType[*cmdline.ExitError](err); ok && e.Hint != "" {
		hint.WriteString(e.Hint + "\n")
	}
	hint.WriteString("\n")
	cmdline.Why(&hint, endpoint, *why)
	return cmdline.WithHint(err, strings.TrimRight(hint.String(), "\n"))
}

// PrintDone prints what a request has changed and any warning about it, or returns the request's error. After
// [cmdline.Printer.AlreadySo], it prints that message instead, and ignores err.
func (s *Session) PrintDone(done admin.Done, err error) error {
	if s.Already != "" {
		done.Done = s.Already
	} else if err != nil {
		return err
	}
	if done.Warning != "" {
		cmdline.Printf(s.stderr, "warning: %s\n", done.Warning)
	}
	return s.Print(done, func(w io.Writer) { cmdline.Printf(w, "%s\n", done.Done) })
}

// Backups returns a client for the cluster's backup service.
func (s *Session) Backups() backups.Client { return backups.Client{Admin: &s.Client.Client} }

// BackupStatus returns the status of the backups. The request ends after --timeout.
func (s *Session) BackupStatus(ctx context.Context) (backups.Status, error) {
	return s.WithTimeout(ctx, s.Backups().Status)
}

// IsPlainRemote reports whether requests to an endpoint leave this machine without TLS.
func IsPlainRemote(endpoint string) bool {
	host, _, _ := net.SplitHostPort(endpoint)
	return !strings.HasPrefix(endpoint, "https://") && !address.IsLoopback(host)
}
