package backupcmd

import (
	"context"
	"io"
	"slices"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// fromLibrary restores a file of Node.Backup. It writes only what [muster.RestoreFrom] writes, because the
// state machine is unknown.
func (c *restoreCall) fromLibrary(ctx context.Context, file *snapshot.File) (r muster.Restoration, err error) {
	const what = "the snapshot is of a program that embeds the library"
	if !c.hasDirAndName { // with a default, the program would refuse the directory, or not find it and start empty
		err = cmdline.Usagef("%s, so give its Config.DataDir as --data-dir, and its Config.Name as --name "+
			"(the host name, if the program sets none); the old members were %q", what, c.library.Members)
	}
	c.flags.Visit(func(f *pflag.Flag) {
		if !slices.Contains([]string{"data-dir", "name", "cluster", "entry", "output"}, f.Name) {
			err = cmdline.Usagef("%s, so --%s does not apply", what, f.Name)
		}
	})
	if err != nil {
		return r, err
	}
	opt := muster.RestoreOptions{Name: c.opt.Name}
	if c.flags.Changed("cluster") {
		opt.Cluster = c.opt.Cluster
	}
	err = file.ReadPlain(ctx, func(in io.Reader) (err error) {
		r, err = muster.RestoreFrom(c.dir, opt, in)
		return err
	})
	return r, err
}

// printLibrary prints the result of fromLibrary, and the next steps.
func (c *restoreCall) printLibrary(r muster.Restoration) error {
	old := c.library
	if !slices.Contains(old.Members, r.Name) {
		cmdline.Printf(c.proc.Err, "warning: %q is a new name; the old members were %q\n", r.Name, old.Members)
	}
	result := struct {
		muster.Restoration
		Missing []string `json:"missing"`
	}{r, old.Missing}
	return c.out.Print(result, func(w io.Writer) {
		cmdline.Printf(w, `Restored into %s: member %s (%s) of the new cluster %q, at log index %d.

Stop all members of the old cluster. Restore the same file on the other machines, or leave
their data directories empty. A node with Config.Single must be restored too, or it may
found an empty cluster. If the program sets Config.PinFile, delete those files.
Then start the program on all machines as usual. Here it needs:
  Config{Name: %[2]q, Cluster: %[4]q, DataDir: %[1]q}
`, r.Dir, r.Name, r.ID, r.Cluster, r.Index)
		if old.AppVersion > 0 {
			cmdline.Printf(w, "Config.AppVersion must be at least %d.\n", old.AppVersion)
		}
	})
}
