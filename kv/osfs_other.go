//go:build !windows

package kv

import "github.com/cockroachdb/pebble/v2/vfs"

// osFS is the file system of the operating system.
var osFS = vfs.Default
