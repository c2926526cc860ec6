//go:build !unix

package clustercmd

import (
	"io/fs"
	"os"
)

// copyOwner does nothing: a new file inherits the permissions of its directory.
func copyOwner(*os.File, fs.FileInfo) error { return nil }
