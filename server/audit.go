package server

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/clientport/audit"
)

// Audit configures the audit log: one line of JSON for each request that this member gets, which says who
// did what, and with which result. It holds keys and names, but no values, passwords or tokens. Requests
// never wait for the log; records that can't be written are counted. See docs/operate/security/audit.md.
type Audit struct {
	// File is the file to which records are appended, or "-" for standard output. A new file gets
	// the mode 0600. Start returns an error if the file can't be opened. Default: no audit log.
	//
	// With "-", the program should ignore SIGPIPE. Otherwise that signal ends the program when the
	// reader of its output has exited.
	File string
	// NoReads leaves reads out of the audit log, unless access is denied. Watches and snapshots are still recorded.
	NoReads bool
}

// check returns an error if the audit log's file can't be opened. A dry run doesn't create the file.
func (a Audit) check(disk fsys.FS, dataDir string, dryRun bool) error {
	dir, _ := filepath.Abs(filepath.Dir(a.File))
	dataDir, _ = filepath.Abs(dataDir)
	if _, err := disk.Stat(a.File); dir == dataDir && errors.Is(err, fs.ErrNotExist) {
		return nil // the node creates this directory, and checks that it can write there
	}
	var err error
	if !dryRun {
		err = audit.Check(disk, a.File)
	} else if a.File != "" && a.File != audit.Stdout {
		err = fsys.CheckWrite(a.File)
	}
	if err != nil {
		return invalid("{--audit-log}: %w", err)
	}
	return nil
}

// newAudit returns the running audit log, or nil if there is none.
func (s *Server) newAudit() *audit.Log {
	return audit.New(audit.Config{
		FS: s.services.FS, File: s.cfg.Audit.File, NoReads: s.cfg.Audit.NoReads, Node: s.node.Status().Self.Name, Logger: s.log,
		User:   func(ctx context.Context) string { return s.api.User(ctx) }, // s.api is set later
		Exempt: s.custom.hasMethod, HTTPContext: func(r *http.Request) context.Context { return s.api.HTTPContext(r) },
		Secrets: s.cfg.secrets(), Clock: s.services.Clock,
	})
}

// secrets returns the configured secrets that the audit log must redact by value, because they have no recognizable
// format. It omits short secrets. One of those could appear by chance inside a well-known name, where redacting it
// would give it away.
func (c Config) secrets() []string {
	all := []string{c.Auth.RootPassword}
	for line := range strings.Lines(c.Node.JoinToken) {
		all = append(all, strings.TrimSpace(line))
	}
	return slices.DeleteFunc(all, func(secret string) bool { return len(secret) < 16 })
}
