//go:build !linux

package measure

import (
	"os"
	"time"
)

// Process returns zero usage on systems other than Linux.
func Process(int) (Usage, error) { return Usage{}, nil }

// ResetPeak does nothing on systems other than Linux.
func ResetPeak(int) error { return nil }

// Self returns zero usage on systems other than Linux.
func Self() (Usage, error) { return Usage{}, nil }

func fdatasync(f *os.File) error { return f.Sync() }

// Sleep is time.Sleep on systems other than Linux.
func Sleep(d time.Duration) { time.Sleep(d) }
