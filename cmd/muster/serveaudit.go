package main

import (
	"os/signal"
	"syscall"

	"github.com/musterhq/muster/server"
)

// ignoreAuditSignals ignores the signals that an audit log can cause, which would end the member. A write to
// standard output raises SIGPIPE when the reader has ended. Scripts that rotate a file often send SIGHUP.
func ignoreAuditSignals(audit server.Audit) {
	switch audit.File {
	case "":
	case "-":
		signal.Ignore(syscall.SIGPIPE)
	default:
		signal.Ignore(syscall.SIGHUP)
	}
}
