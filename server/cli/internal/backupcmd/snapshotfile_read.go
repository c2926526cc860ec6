package backupcmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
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
	// Accept and ignore these flags, which scripts for etcdutl and etcdctl 3.4 pass.
	cmdline.IgnoreFlags(flags, "timeout", "endpoints", "cacert", "cert", "key")
}

// showReading sets opt's callbacks to print progress while a snapshot is verified and extracted. The activity string
// labels the extraction's progress lines.
func showReading(p *cmdline.Process, opt *snapshot.Options, activity string) {
	progress := p.NewProgress()
	opt.Verified = func(bytes int64) { progress("verifying the snapshot: %s", units.Bytes(bytes)) }
	opt.Progress = func(percent int) { progress("%s: %d %%", activity, percent) }
}

// readSnapshotFile opens the named file, or standard input for "-", and passes it to the callback. A signal cancels the callback's
// context and interrupts a blocked read.
func readSnapshotFile(ctx context.Context, p *cmdline.Process, file string, read func(context.Context, io.Reader) error) error {
	if strings.HasPrefix(file, "s3://") {
		return notAFileError(file)
	}
	in := p.In
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		defer f.Close()
		in = f
	}
	if cmdline.IsTerminal(in) {
		return cmdline.Usagef("a snapshot can't be read from a terminal; give a file, or redirect the input")
	}
	return cmdline.Interruptible(ctx, func(ctx context.Context) error {
		if !mayBlock(in) {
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
			return fmt.Errorf("%s: %w", describeSnapshot(file, "standard input"), err)
		}
		return nil
	})
}

// notAFileError returns the error for a directory or a bucket that was given as a snapshot.
func notAFileError(path string) error {
	return cmdline.Usagef("%s is not a snapshot file; to restore the backups in it, run `muster restore --from %s`",
		path, wording.ShellQuote(path))
}

// describeSnapshot returns the name to use for a file in messages. For "-", it returns the given stream name.
func describeSnapshot(file, stream string) string {
	if file == "-" {
		return stream
	}
	return file
}

// mayBlock reports whether reading from r may block. Only regular files and directories are assumed not to.
func mayBlock(r io.Reader) bool {
	f, ok := r.(*os.File)
	if !ok {
		return true
	}
	info, err := f.Stat()
	return err != nil || !info.Mode().IsRegular() && !info.IsDir()
}
