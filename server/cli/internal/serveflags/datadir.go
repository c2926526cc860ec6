package serveflags

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/wording"
)

// dataDirSuffix follows the node's name in the name of the default data directory.
const dataDirSuffix = ".muster"

// CheckHostName returns an error if the data directory is named after the host and is empty, while the working directory
// has the data of a node with another name. The host's name has then probably changed, and the node would found an empty
// cluster, or join its own cluster a second time. dataDir is the directory that [Flags.ServerConfig] has chosen.
func (f *Flags) CheckHostName(dataDir string) error {
	if f.HasName() || f.Server.Node.DataDir != "" {
		return nil
	}
	if files, err := os.ReadDir(dataDir); len(files) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	entries, err := os.ReadDir(".")
	if err != nil {
		return wording.Errorf("%w: can't look for this node's data in the working directory: %w; set {--data-dir}", muster.ErrData, err)
	}
	var names []string
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), dataDirSuffix); ok && name != "" && mayHaveNode(e.Name()) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	old, host := "NAME", strings.TrimSuffix(dataDir, dataDirSuffix)
	if len(names) == 1 {
		old = wording.ShellQuote(names[0])
	}
	found := strings.Join(names, dataDirSuffix+", ") + dataDirSuffix
	if dir, err := filepath.Abs("."); err == nil {
		found = fmt.Sprintf("%s in %s", found, dir)
	}
	return wording.Errorf("%w: this node would start empty in %s, which is named after the host, beside the data of %s; "+
		"if the host's name has changed, keep the data with {--name} %s; to start a new node, set {--name} %s or {--data-dir}",
		muster.ErrData, dataDir, found, old, wording.ShellQuote(host))
}

// mayHaveNode reports whether dir is the data directory of a node, or can't be read.
func mayHaveNode(dir string) bool {
	_, err := os.ReadDir(dir)
	return errors.Is(err, fs.ErrPermission) || !recovery.LastStart(dir).IsZero()
}
