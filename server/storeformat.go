package server

import (
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// writesBlobFiles reports whether this member's store keeps large values in blob files; see Config.StoreFormat.
func (c *Config) writesBlobFiles() bool {
	if c.StoreFormat != 0 {
		return c.StoreFormat == 2
	}
	// Release 0.6.0 recorded --store-format=1 in this file, so that the operator could remove the setting.
	path := filepath.Join(c.Node.DataDir, "keeps-format-1")
	if _, err := c.fs().Stat(path); fsys.IsMissing(err) {
		return true
	}
	c.Node.Logger.Info("this member keeps store format 1; to use blob files, delete the file or set store-format=2", "file", path)
	return false
}
