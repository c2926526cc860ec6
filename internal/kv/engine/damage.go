package engine

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/statemachine"
)

// IsDamage reports whether err was caused by a damaged or missing file.
func IsDamage(err error) bool {
	return errors.Is(err, statemachine.ErrDamaged) || pebble.IsCorruptionError(err)
}

// Damaged returns a channel that receives an error if the engine stops because of a damaged file.
func (e *Engine) Damaged() <-chan error { return e.damaged }

// damageIn returns a [statemachine.ErrDamaged] for the given file or directory. It keeps the
// first line of cause: Pebble's errors have a line for each affected table.
func damageIn(path string, cause error) error {
	line, _, _ := strings.Cut(cause.Error(), "\n")
	return fmt.Errorf("%w: %s: %s", statemachine.ErrDamaged, path, line)
}

// readError classifies an error from reading the engine's files at path. Pebble doesn't flag all corruption as such, so
// every error counts as damage, except unrelated OS errors such as "permission denied".
func readError(path string, err error) error {
	if err == nil || errors.Is(err, statemachine.ErrDamaged) || isSystemError(err) && !fsys.IsLost(err) {
		return err
	}
	return damageIn(path, err)
}

// engineError is like readError, but for operations that also write. It doesn't treat I/O errors as damage, because
// they may come from a write.
func engineError(path string, err error) error {
	if isSystemError(err) && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return readError(path, err)
}

// dataCorruption is called when a read or a compaction meets a damaged or missing table.
// Without this handler, Pebble would end the process.
func (e *Engine) dataCorruption(info pebble.DataCorruptionInfo) {
	e.Fail(damageIn(info.Path, info.Details))
}

// Open implements vfs.FS.
func (fs engineFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := openChecked(fs.FS, name, fs.e, opts...)
	if err == nil && isBlobFile(name) {
		f = rewritableFile{f, name, &fs.d.blobs.rewrite}
	}
	return f, err
}
