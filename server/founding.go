package server

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/diagnose"
	nodemember "github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/internal/backup/founding"
	"github.com/musterhq/muster/server/internal/service"
)

// newHold returns the hold with which the node starts. A node with a backup target founds no empty cluster before it
// has looked there.
func (c Config) newHold() *nodemember.Hold {
	h := new(nodemember.Hold)
	if c.Backup.To != "" && c.storesData() {
		h.Set(new(diagnose.CheckingTarget(c.Backup.To)))
	}
	return h
}

// checkAutoRestore returns an error if the settings don't allow an automatic restore.
func (c Config) checkAutoRestore() error {
	switch b := c.Backup; {
	case !b.AutoRestore && len(b.Identities) > 0:
		return invalid("{--backup-identity} has no effect without {--backup-auto-restore}")
	case !b.AutoRestore:
	case b.To == "":
		return invalid("{--backup-auto-restore} needs {--backup-to}")
	case c.Node.Cluster == "":
		return invalid("{--backup-auto-restore} needs a name in {--cluster} that no other cluster on the target has, " +
			"so that no cluster restores another's data")
	case c.Node.PinFile != "":
		return invalid("{--pin-file} would prevent {--backup-auto-restore}; remove the pin, because these nodes found " +
			"no empty cluster without it either")
	case b.SeparateDirectories:
		return invalid("{--backup-auto-restore} needs a target that all members share; remove {--backup-separate-directories}")
	}
	return nil
}

func (s *Server) foundingService() service.Service {
	b := s.cfg.Backup
	return founding.Service(s.services, founding.Config{
		Cluster:     cmp.Or(s.cfg.Node.Cluster, "muster"),
		Target:      b.target(),
		Allowed:     b.allowlist(),
		AutoRestore: b.AutoRestore,
		Identities:  b.Identities,
		CheckToken:  s.checkTokenForRestore,
		Hold:        s.callbacks.hold,
		StopThen:    s.stopThen,
	})
}

// checkTokenForRestore returns an error if this member's cluster token has expired or was revoked. A member runs with
// such a token, but a restored node doesn't start with it.
func (s *Server) checkTokenForRestore() error {
	authority := s.node.Authority()
	if authority == nil {
		return nil
	}
	own, err := muster.ParseToken(s.cfg.Node.Token)
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(authority.Trust().Tokens, func(t pki.TokenInfo) bool { return t.ID == own.ID && t.Revoked }):
		return fmt.Errorf("its cluster token %s was revoked; restart it with a valid one", own.ID)
	case !own.Expires.IsZero() && !s.services.Clock.Now().Before(own.Expires):
		return fmt.Errorf("its cluster token %s has expired; restart it with a valid one", own.ID)
	}
	return nil
}
