package target

import (
	"path/filepath"
	"strings"
)

// sameFileSystem reports whether two paths are on one volume.
func sameFileSystem(a, b string) bool {
	a, errA := filepath.Abs(a)
	b, errB := filepath.Abs(b)
	return errA == nil && errB == nil &&
		strings.EqualFold(filepath.VolumeName(resolveLinks(a)), filepath.VolumeName(resolveLinks(b)))
}
