//go:build !linux

package delay

import "errors"

// Syncs returns an error on systems other than Linux.
func (d *Delay) Syncs(func() (ended <-chan struct{}, err error)) error {
	return errors.New("syncs can be delayed only on Linux")
}
