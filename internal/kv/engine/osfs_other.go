//go:build !windows

package engine

import "github.com/cockroachdb/pebble/v2/vfs"

// OS is the file system of the operating system.
var OS vfs.FS = patientFS{vfs.Default}
