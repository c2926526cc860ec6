package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/config"
	"github.com/musterhq/muster/cmd/muster/internal/container"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

// runAs executes a command line whose meaning depends on the name of the program. For
// example, a link named etcd runs `muster serve --etcd-flags`.
func (a *app) runAs(program string, args []string) exit.Code {
	args, external := container.Command(program, args, a.env)
	if !external {
		return a.run(args)
	}
	path, err := exec.LookPath(args[0])
	if err == nil {
		err = syscall.Exec(path, args, os.Environ())
	}
	a.printError(exit.WithHint(err, "The image contains muster, etcd and etcdctl, but no shell."))
	return exit.Usage
}

// adaptToImage adapts the commands serve and restore to the container image. Their usual
// defaults contain the host name, which changes with each new container.
func (a *app) adaptToImage(serve, restore *cobra.Command) {
	name, dir := serve.Flag("name").Value, serve.Flag("data-dir").Value
	_ = dir.Set(container.DataDir) // every string is valid
	_ = restore.Flag("data-dir").Value.Set(container.DataDir)
	run := serve.RunE
	serve.RunE = func(cmd *cobra.Command, args []string) error {
		if names := container.EtcdVariables(a.env); len(names) > 0 {
			return exit.Usagef("`muster serve` does not read %s: remove these variables, or use the command etcd",
				strings.Join(names, ", "))
		}
		if _, err := config.Load(cmd.Flags(), a.env); err != nil {
			return exit.Usagef("%w", err)
		}
		if name.String() == "" {
			if stored, err := muster.Inspect(dir.String()); err == nil { // otherwise the node is new, or serve reports the error
				_ = name.Set(stored.Name)
			}
		}
		return a.explainVolume(run(cmd, args))
	}
}

// explainVolume adds a hint to err if a member in a container was denied access to a file.
func (a *app) explainVolume(err error) error {
	if !container.Inside(a.env) || !errors.Is(err, os.ErrPermission) && !errors.Is(err, syscall.EROFS) {
		return err
	}
	return exit.WithHint(err, fmt.Sprintf("This container runs as user %d. Mount a volume for the data, and give that user access to the\n"+
		"mounted files with chown. Or run the container as their owner, with --user.", os.Getuid()))
}
