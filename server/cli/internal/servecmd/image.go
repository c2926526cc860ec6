package servecmd

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// explainVolume adds a hint to err if a member in a container was denied access to a file.
func explainVolume(p *cmdline.Process, err error) error {
	if !InContainer(p.Env) || !errors.Is(err, os.ErrPermission) && !errors.Is(err, syscall.EROFS) {
		return err
	}
	return cmdline.WithHint(err,
		fmt.Sprintf("This container runs as user %d. Mount a volume for the data, and give that user access to the\n"+
			"mounted files with chown. Or run the container as their owner, with --user.", os.Getuid()))
}
