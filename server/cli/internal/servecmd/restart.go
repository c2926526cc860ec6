package servecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// mode has the steps of [runMember] that differ between a pod of a StatefulSet and any other member.
type mode interface {
	// prepare completes the configuration before each start. It returns errSignal if a signal has requested a stop.
	prepare(node *muster.Config) error
	// supervise returns when srv has ended. If final is true, the node must not start again, whatever the error is.
	supervise(ctx context.Context, srv *server.Server) (final bool, err error)
	// retries reports whether to restart the node after err, an error from starting it or from supervise.
	retries(err error, node *muster.Config) bool
}

// runMember runs a server until it fails permanently or receives a signal. It restarts the server if m asks for a
// restart, or if the data needs a repair, which happens only at startup.
func runMember(ctx context.Context, m mode, cfg server.Config, log *slog.Logger) error {
	for {
		if err := m.prepare(&cfg.Node); errors.Is(err, errSignal) {
			return nil
		} else if err != nil {
			return err
		}
		var final bool
		srv, err := startServer(ctx, cfg, log)
		if err == nil {
			final, err = m.supervise(ctx, srv)
		}
		switch {
		case final:
			return err
		case m.retries(err, &cfg.Node):
		case errors.Is(err, muster.ErrNeedsRepair):
			log.Warn("restarting the node", "reason", err)
		default:
			return err
		}
	}
}

// startServer starts a server, and adds hints to common errors.
func startServer(ctx context.Context, cfg server.Config, log *slog.Logger) (*server.Server, error) {
	srv, err := server.Start(ctx, cfg)
	switch {
	case errors.Is(err, startup.ErrNoStartMode):
		return nil, cmdline.WithHint(err, "To try muster on this machine, run `muster demo`.")
	case errors.Is(err, address.ErrInUse):
		return nil, cmdline.WithHint(err, wording.Expand("Another program uses this port; perhaps this node is running already. "+
			"{--listen} sets the address\nfor clients, {--peer-listen} the address for other members."))
	case fsys.IsFull(err):
		return nil, cmdline.WithHint(err, "The disk has no free space, or no free inodes: `df` and `df -i` show which. "+
			"Delete files outside\nthe data directory, or enlarge the disk, and start again. Acknowledged writes are kept.")
	case err != nil:
		return nil, err
	}
	// The field addr duplicates peer_addr because existing scripts read it. They may also depend on the order of the
	// first fields, so add new ones at the end.
	log.Info("node started", "addr", srv.PeerAddr(), "client_addr", srv.ClientAddr(), "data_dir", cfg.Node.DataDir,
		"peer_addr", srv.PeerAddr(), "version", muster.Version)
	return srv, nil
}

// endError returns why a server ended without a signal.
func endError(srv *server.Server) error {
	err := srv.Err()
	switch {
	case err == nil:
		return errors.New("the node stopped without an error")
	case errors.Is(err, muster.ErrRemoved):
		return cmdline.WithHint(err, "Its data directory can't be used again. "+
			"To use this machine for a new member, start it with an empty data directory and --join-only.")
	}
	err = fmt.Errorf("the node stopped: %w", err)
	if why := srv.Why(); errors.Is(err, muster.ErrDisk) && len(why) > 0 {
		return cmdline.WithHint(err, "What to do: "+why[0].WayOut)
	}
	return err
}
