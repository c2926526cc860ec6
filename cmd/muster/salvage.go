package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/etcddata"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/salvage"
	"github.com/musterhq/muster/internal/etcd/snapshot"
)

// This file has the commands that take their data from the directory of a stopped member, which may be damaged.

// saveStopped runs `muster snapshot save --data-dir`.
func (a *app) saveStopped(ctx context.Context, out *output, dir, file string, opt salvage.Options) error {
	if dir == "" {
		return exit.Usagef("--data-dir is empty: it names the data directory of the stopped member")
	}
	var r salvage.Report
	err := interruptible(ctx, func(ctx context.Context) (err error) {
		if file == "-" {
			r, err = a.streamStopped(ctx, dir, opt)
			return err
		}
		a.warnUncompressed(file)
		return writeWhole(file, func(part string) (err error) {
			opt.Name = file
			r, err = a.salvage(ctx, dir, part, opt)
			return err
		})
	})
	if err != nil {
		return err
	}
	result := struct {
		File string `json:"file"`
		salvage.Report
	}{file, r}
	return out.print(result, func(w io.Writer) {
		printf(w, "saved %s: %s at revision %d\n", describeFile(file, "to standard output"), event.Bytes(r.Bytes), r.Revision)
		printSalvage(w, &r)
		if r.Unapplied > 0 {
			printf(w, "\nIntact log entries after a lost one: %d. To apply them all the same, add --skip-lost-entries.\n", r.Unapplied)
		}
		if file != "-" {
			printf(w, "\nTo found a new cluster from the file, run: muster restore %s --data-dir NEW-DIR\n", shellWord(file))
		}
		if !r.Complete {
			fmt.Fprintln(w, "Add --bump-revision 1000000000 --mark-compacted, so that clients that watch read everything again.")
		}
	})
}

// salvage calls [salvage.Save], and prints its progress.
func (a *app) salvage(ctx context.Context, dir, path string, opt salvage.Options) (salvage.Report, error) {
	progress := a.newProgress()
	opt.Progress = func(percent int) { progress("saving: %d %%", percent) }
	return salvage.Save(ctx, dir, path, opt)
}

// withSalvaged saves the data of the stopped member in dir to a temporary file in parent, and calls use with that
// file.
func (a *app) withSalvaged(
	ctx context.Context, dir, parent string, opt salvage.Options, use func(*os.File) error,
) (r salvage.Report, err error) {
	temp, err := os.MkdirTemp(parent, "muster-snapshot-")
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	path := filepath.Join(temp, "db")
	if r, err = a.salvage(ctx, dir, path, opt); err != nil {
		return r, err
	}
	f, err := os.Open(path)
	if err != nil {
		return r, err
	}
	defer f.Close()
	return r, use(f)
}

// streamStopped writes a snapshot of the stopped member in dir to standard output.
func (a *app) streamStopped(ctx context.Context, dir string, opt salvage.Options) (salvage.Report, error) {
	if isTerminal(unchecked(a.out)) {
		return salvage.Report{}, errSnapshotToTerminal
	}
	return a.withSalvaged(ctx, dir, "", opt, func(f *os.File) error {
		_, err := io.Copy(a.out, f)
		return err
	})
}

// printSalvage prints what was damaged, and what is missing.
func printSalvage(w io.Writer, r *salvage.Report) {
	list := func(title string, lines []string) {
		if len(lines) > 0 {
			printf(w, "\n%s\n", title)
		}
		for _, line := range lines {
			printf(w, "  - %s\n", line)
		}
	}
	printf(w, "source: %s at log index %d, and the log up to index %d\n", r.From, r.FromIndex, r.Index)
	list("Damaged:", r.Damage)
	list("Missing:", r.Missing())
	if r.BetterCopy != "" {
		printf(w, "\nThis member lacks acknowledged writes, which %s has. Keep the data directory of %[1]s.\n", r.BetterCopy)
		return
	}
	if r.Complete {
		fmt.Fprintln(w, "\nNothing is missing: every write that this member had is saved.")
	}
	if r.OtherMembers {
		fmt.Fprintln(w, "\nThe cluster had other members, which may have later writes.")
	}
}

// isMemberDirectory reports whether path is the data directory of a node, and has no files of etcd.
func isMemberDirectory(path string) bool {
	return path != "-" && !muster.LastStart(path).IsZero() && !etcddata.IsDirectory(path)
}

// restoreStopped runs `muster restore` for the data directory of a stopped member. If from and dir are the same,
// it moves the member's files to a subdirectory.
func (a *app) restoreStopped(cmd *cobra.Command, from, dir string, opt snapshot.RestoreOptions) (out muster.Restoration, err error) {
	var retired string
	source, _ := os.Stat(from)
	if target, err := os.Stat(dir); err == nil && os.SameFile(source, target) {
		name := "replaced-" + time.Now().UTC().Format("20060102T150405.000Z")
		opt.BeforeWrite = func() error {
			moved, err := muster.Retire(dir, name)
			if moved {
				retired = filepath.Join(dir, name)
				printf(a.err, "The member's files are now in %s. If the restore fails, repeat it from there.\n", retired)
			}
			return err
		}
	}
	err = interruptible(cmd.Context(), func(ctx context.Context) error {
		r, err := a.withSalvaged(ctx, from, tempParent(dir), salvage.Options{}, func(f *os.File) (err error) {
			out, err = snapshot.Restore(ctx, f, dir, opt)
			return err
		})
		if err == nil {
			printSalvage(a.err, &r)
		}
		if err == nil && r.Unapplied > 0 {
			printf(a.err, "\nIntact log entries after a lost one: %d. To apply them all the same, restore the file of "+
				"`muster snapshot save FILE --data-dir %s --skip-lost-entries`.\n", r.Unapplied, shellWord(cmp.Or(retired, from)))
		}
		return err
	})
	if err != nil && retired != "" {
		err = exit.WithHint(fmt.Errorf("the restore has not finished: %w", err), "Repeat it with "+shellWord(retired)+" as FILE.")
	}
	return out, err
}

// tempParent returns a directory for large temporary files: TMPDIR, or else one on the disk of dir.
func tempParent(dir string) string {
	if os.Getenv("TMPDIR") != "" {
		return ""
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(dir); err == nil {
			break
		}
	}
	return dir
}
