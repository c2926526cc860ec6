package backupcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

var errNotTyped = errors.New("the snapshot is of a state machine that doesn't use package typed, so only its program can read it")

func printCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "print FILE|DIR",
		Short: "Print the state of a program that uses package typed, as JSON",
		Long: `Verify a snapshot of a Go program that uses package typed, and print its state as JSON.
The program is not needed. The command doesn't read snapshots of the muster server.

FILE is from ` + "`muster snapshot save`" + `, Node.Backup or mustertest's SaveSnapshot, or - for
standard input. It is unpacked into a temporary directory (TMPDIR).

DIR is the data directory of a member, which may be running. The command only reads its
newest snapshot. Later commands are in the log, and are not in the output.`,
		Args: cmdline.Args(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if filekind.OfPath(fsys.OS, args[0]) == filekind.LibraryDir {
				return printNewest(cmd.Context(), p, args[0])
			}
			return readSnapshotFile(cmd.Context(), p, args[0], func(ctx context.Context, r io.Reader) error {
				return snapshot.UseSaved(r, func(saved *snapshot.Saved) error { return printFile(ctx, p.Out, saved) })
			})
		},
	}
	cmdline.NewPrinter(p.Out, cmd.Flags()) // --output affects only errors; the state is always JSON
	return cmd
}

// printFile prints the state in a snapshot file that Node.Backup wrote.
func printFile(ctx context.Context, w io.Writer, saved *snapshot.Saved) (err error) {
	dir, err := os.MkdirTemp("", "muster-print-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := saved.Extract(fsys.OS, dir); err != nil {
		return err
	}
	return printCheckpoint(ctx, w, dir)
}

// printNewest prints the newest snapshot in a data directory, without locking the directory.
func printNewest(ctx context.Context, p *cmdline.Process, dir string) error {
	for tried := ""; ; {
		all, err := snapshot.ReadRemains(filepath.Join(dir, "snapshot"), fsys.OS)
		switch {
		case err != nil:
			return err
		case len(all) == 0 || all[0].Snapshot != nil && len(all[0].Snapshot.Files) == 0:
			return fmt.Errorf("%s has no snapshot with a state: all commands are still in the log, or the member is a witness; "+
				"the program can take a snapshot with Node.TakeSnapshot or Node.Backup", dir)
		}
		newest := all[0]
		if err = newest.Verify(snapshot.Until(ctx)); err == nil {
			if err = printCheckpoint(ctx, p.Out, newest.Dir); err == nil {
				fmt.Fprintf(p.Err, "This is the snapshot at log index %d. Later log entries are not in it.\n", newest.Index)
			}
			if !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
		if newest.Dir == tried {
			return err
		}
		tried = newest.Dir // a running member may have replaced the snapshot before it was opened
	}
}

// printCheckpoint prints the files that a state machine has written to dir.
func printCheckpoint(ctx context.Context, w io.Writer, dir string) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if len(files) != 1 || files[0].Name() != "memory" {
		return errNotTyped
	}
	printer := &statePrinter{ctx: ctx, w: w}
	if err := statemachine.InMemory(printer).Restore(dir, 0); err != nil {
		return err
	}
	return printer.err
}

// statePrinter is a stub state machine that prints a snapshot instead of loading it.
type statePrinter struct {
	statemachine.Memory // nil: only Load is called

	ctx context.Context
	w   io.Writer
	err error // Load doesn't return it, because Restore would add the name of a temporary file
}

// Load implements statemachine.Memory.
func (p *statePrinter) Load(r io.Reader) error {
	const magic = "musttyped"
	in := bufio.NewReader(r)
	p.err = errNotTyped
	if start, _ := in.Peek(len(magic)); string(start) == magic {
		p.err = typed.Print(p, in)
	}
	return nil
}

// Write writes to the output until the command is interrupted.
func (p *statePrinter) Write(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}
	return p.w.Write(b)
}
