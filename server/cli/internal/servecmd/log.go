package servecmd

import (
	"log/slog"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
)

// openLog returns the logger that the flags describe.
func openLog(p *cmdline.Process, flags *serveflags.Flags) (log *slog.Logger, closeLog func(), err error) {
	out, closeLog, err := cmdline.OpenLog(flags.LogOutputs, flags.LogRotation, cmdline.Unchecked(p.Out), p.Err)
	if err != nil {
		return nil, nil, cmdline.Usagef("%w", err)
	}
	if log, err = flags.NewLogger(out); err != nil {
		closeLog()
		return nil, nil, cmdline.Usagef("%w", err)
	}
	return log, closeLog, nil
}

// logLikeEtcd redirects p's standard error to the log, because programs parse each line of etcd's output. The log stays
// open for the error with which the process ends. flags is nil if etcd's settings could not be read.
func logLikeEtcd(p *cmdline.Process, flags *serveflags.Flags) (err error) {
	if flags == nil {
		flags, _, _ = parseServe(nil, p.Env, &containerSettings{}) // the caller has an error to report already
	}
	if flags.LogFormat == "text" { // this format is for people, so print errors as the other commands do
		return nil
	}
	if p.Log, _, err = openLog(p, flags); err != nil {
		p.Log, _ = cmdline.NewEtcdLogger(p.Err, "info", "json") // these values are valid
	}
	p.Err = slog.NewLogLogger(p.Log.Handler(), slog.LevelWarn).Writer()
	return err
}
