package main

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

// session holds what a command needs to send requests to a member.
type session struct {
	*client.Client
	*output
	style style        // of --write-out
	hex   bool         // print keys and values in hexadecimal
	etcd  *client.Conn // set by apiCommand
	local bool         // the command doesn't contact the cluster, so errors are printed without `muster why`
}

// clientCommand adds the flags for connecting to a member to cmd, and makes cmd call
// run. The context of run ends after --timeout.
func (a *app) clientCommand(cmd *cobra.Command, run func(ctx context.Context, s *session, args []string) error) *cobra.Command {
	return a.commandWith(client.New(cmd.Flags()), cmd, run)
}

// needsServer wraps the function of a command that needs the muster server. If the endpoint belongs to a
// program that embeds only the library, the error explains that.
func needsServer(run func(context.Context, *session, []string) error) func(context.Context, *session, []string) error {
	return func(ctx context.Context, s *session, args []string) error {
		err := run(ctx, s, args)
		if s.local {
			return err
		}
		return s.ExplainLibrary(ctx, err)
	}
}

// serverCommand is like clientCommand, for a command that needs etcd's API.
func (a *app) serverCommand(cmd *cobra.Command, run func(ctx context.Context, s *session, args []string) error) *cobra.Command {
	return a.clientCommand(cmd, needsServer(run))
}

// commandWith is like clientCommand, but takes a client whose flags are already registered.
func (a *app) commandWith(c *client.Client, cmd *cobra.Command, run func(context.Context, *session, []string) error) *cobra.Command {
	s := &session{Client: c, output: a.newOutput(cmd.Flags())}
	cmd.Flags().VarP(&s.style, "write-out", "w", "print as etcdctl does: simple, json, fields or protobuf")
	cmd.Flags().BoolVar(&s.hex, "hex", false, "print keys and values in hexadecimal")
	cmd.Flag("write-out").Hidden, cmd.Flag("hex").Hidden = true, true
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := s.Complete(cmd.Flags(), a.env, a.in, a.err); err != nil {
			return err
		}
		if cmd.Flags().Changed("output") && s.style != ownStyle {
			return exit.Usagef("--output and --write-out can't be used together")
		}
		if s.style == jsonStyle {
			s.format = "json"
		}
		ctx, cancel := s.Timeout(cmd.Context())
		defer cancel()
		return s.withReasons(ctx, run(ctx, s, args))
	}
	return cmd
}

// apiCommand is like serverCommand, for a command that sends its requests through s.etcd. The flag --timeout
// applies to each request, so the time in which the command reads its input or writes its output doesn't count.
func (a *app) apiCommand(cmd *cobra.Command, run func(ctx context.Context, s *session, args []string) error) *cobra.Command {
	a.serverCommand(cmd, func(_ context.Context, s *session, args []string) error {
		s.etcd = s.Conn()
		s.etcd.Warn = a.warnRetrying
		defer s.etcd.Close()
		return run(cmd.Context(), s, args)
	})
	cmd.Flag("write-out").Hidden = false
	return cmd
}

// warnRetrying tells the user why a command that runs until it is interrupted makes no progress.
func (a *app) warnRetrying(err error) { printf(a.err, "muster: still trying: %v\n", err) }

// commandGroup returns a command that only holds other commands.
func commandGroup(name, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: name, Short: short}
	cmd.AddCommand(commands...)
	return cmd
}

// withReasons adds the output of `muster why` to the error of a command that has timed out.
func (s *session) withReasons(ctx context.Context, err error) error {
	if s.local {
		return err
	}
	endpoint, why := s.Explain(ctx, err)
	if why == nil {
		return err
	}
	var hint strings.Builder
	if e, ok := errors.AsType[*exit.Error](err); ok && e.Hint != "" {
		hint.WriteString(e.Hint + "\n")
	}
	hint.WriteString("\n")
	printWhy(&hint, endpoint, *why)
	return exit.WithHint(err, strings.TrimRight(hint.String(), "\n"))
}

// printDone prints what a request has changed, or returns its error.
func (s *session) printDone(done admin.Done, err error) error {
	if err != nil {
		return err
	}
	return s.print(done, func(w io.Writer) { printf(w, "%s\n", done.Done) })
}
