package servecmd

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

// adaptToImage gives `serve` defaults that suit the container image, if p runs in that image. The usual defaults
// depend on the host name, which changes with each new container.
func adaptToImage(p *cmdline.Process, serve *cobra.Command) {
	if !InContainer(p.Env) {
		return
	}
	name, dir := serve.Flag("name").Value, serve.Flag("data-dir").Value
	_ = dir.Set(ContainerDataDir) // every string is valid
	run := serve.RunE
	serve.RunE = func(cmd *cobra.Command, args []string) error {
		if names := etcdVariables(p.Env); len(names) > 0 {
			return cmdline.Usagef("`muster serve` does not read %s: remove these variables, or use the command etcd",
				strings.Join(names, ", "))
		}
		if _, err := config.Load(cmd.Flags(), p.Env); err != nil {
			return cmdline.Usagef("%w", err)
		}
		if name.String() == "" {
			if stored, err := muster.Inspect(dir.String()); err == nil { // otherwise the node is new, or serve reports the error
				_ = name.Set(stored.Name)
			}
		}
		return explainVolume(p, run(cmd, args))
	}
}

// explainVolume adds a hint to err if a member in a container was denied access to a file.
func explainVolume(p *cmdline.Process, err error) error {
	if !InContainer(p.Env) || !errors.Is(err, os.ErrPermission) && !errors.Is(err, syscall.EROFS) {
		return err
	}
	return cmdline.WithHint(err,
		fmt.Sprintf("This container runs as user %d. Mount a volume for the data, and give that user access to the\n"+
			"mounted files with chown. Or run the container as their owner, with --user.", os.Getuid()))
}
