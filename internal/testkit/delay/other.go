//go:build !linux

package delay

import (
	"errors"
	"time"
)

// Syncs returns an error on systems other than Linux.
func (d *Delay) Syncs(func() (ended <-chan struct{}, err error)) error {
	return errors.New("syncs can be delayed only on Linux")
}

// Reads returns an error on systems other than Linux.
func (d *Delay) Reads(func() (ended <-chan struct{}, err error)) error {
	return errors.New("reads can be delayed only on Linux")
}

// Sleep is time.Sleep on systems other than Linux.
func Sleep(d time.Duration) { time.Sleep(d) }
