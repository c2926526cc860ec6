package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/snapshot"
)

// snapshotFileHelp is part of the help of each command that reads a snapshot.
const snapshotFileHelp = `FILE is a snapshot of muster or of etcd 3.4 to 3.7, or - for standard input. It may be
compressed with gzip, zstd or bzip2, and be in a tar or zip archive. With --skip-hash-check,
it may also be the file member/snap/db in the data directory of a stopped etcd.`

// addReadFlags registers the flags of each command that reads a snapshot.
func addReadFlags(flags *pflag.FlagSet, opt *snapshot.Options) {
	flags.BoolVar(&opt.SkipHashCheck, "skip-hash-check", false,
		"don't verify the checksum; needed for a file from etcd's data directory, which has none")
	flags.StringVar(&opt.Entry, "entry", "", "name of the snapshot in an archive that holds several")
	// Command lines for etcdutl, and for the etcdctl of etcd 3.4, have these flags.
	ignoreFlags(flags, "timeout", "endpoints", "cacert", "cert", "key")
}

// ignoreFlags registers hidden flags that take a value and have no effect.
func ignoreFlags(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		flags.String(name, "", "")
		flags.Lookup(name).Hidden = true
	}
}

// readSnapshot calls read with the file, or with standard input if file is "-". A signal ends the
// context of read, and makes the reader fail.
func (a *app) readSnapshot(ctx context.Context, file string, read func(context.Context, io.Reader) error) error {
	in := a.in
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		defer f.Close()
		in = f
	}
	if isTerminal(in) {
		return exit.Usagef("a snapshot can't be read from a terminal; give a file, or redirect the input")
	}
	return interruptible(ctx, func(ctx context.Context) error {
		if isRegular(in) {
			return read(ctx, in)
		}
		// A read from a pipe can't be interrupted, so a goroutine does it.
		r, w := io.Pipe()
		defer r.Close()
		defer context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })()
		go func() {
			_, err := io.Copy(w, in)
			w.CloseWithError(err)
		}()
		if err := read(ctx, r); err != nil {
			return fmt.Errorf("%s: %w", describeFile(file, "standard input"), err)
		}
		return nil
	})
}

// describeFile returns the name of a file for a message, or stream if the name is "-".
func describeFile(file, stream string) string {
	if file == "-" {
		return stream
	}
	return file
}

// interruptible calls run with a context that a signal ends, so that run can remove its temporary
// files. A second signal ends the process at once.
func interruptible(ctx context.Context, run func(context.Context) error) error {
	signals := []os.Signal{syscall.SIGTERM}
	for _, s := range []os.Signal{os.Interrupt, syscall.SIGHUP} {
		if !signal.Ignored(s) { // as under nohup
			signals = append(signals, s)
		}
	}
	ctx, stop := signal.NotifyContext(ctx, signals...)
	defer stop()
	defer context.AfterFunc(ctx, stop)()
	// Progress that is printed to a closed pipe must not end the process.
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)
	err := run(ctx)
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted; nothing was changed")
	}
	return err
}

// isTerminal reports whether a reader or a writer is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// isRegular reports whether r is a regular file.
func isRegular(r io.Reader) bool {
	f, ok := r.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}
