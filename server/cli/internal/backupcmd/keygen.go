package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

func keygenCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "keygen FILE",
		Short: "Write a new private key for encrypted backups, and print its public key",
		Long: `Write a new private key of age to FILE, which must not exist, and print its public key for
` + "`muster backup set --encrypt-to`" + `. The members don't need the private key. Keep copies of it
away from them: without it, nobody can restore the backups.`,
		Args: cmdline.Args(1, 1),
	}
	out := cmdline.NewPrinter(p.Out, cmd.Flags())
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		file := args[0]
		if file == "" || file == "-" {
			return cmdline.Usagef("give the name of a file for the private key")
		}
		private, public, err := archive.NewKey()
		if err != nil {
			return err
		}
		if err := writePrivateKey(file, private); errors.Is(err, fs.ErrExist) {
			return cmdline.Usagef("%s exists already; a key is never replaced, because backups may need it", file)
		} else if err != nil {
			return err
		}
		cmdline.Printf(p.Err,
			"The private key is in %s. Keep copies of it: without it, nobody can restore the backups.\n", file)
		return out.Print(map[string]string{"file": file, "public_key": public}, func(w io.Writer) {
			fmt.Fprintln(w, public)
		})
	}
	return cmd
}

// writePrivateKey creates a file that only its owner can read. The file is durable on return.
func writePrivateKey(path string, content []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = cmp.Or(err, f.Sync(), f.Close()); err != nil {
		_ = os.Remove(path)
		return err
	}
	return fsys.SyncDir(fsys.OS, filepath.Dir(path))
}
