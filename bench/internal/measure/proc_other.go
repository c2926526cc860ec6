//go:build !linux

package measure

import "os"

// Process returns zero usage on systems other than Linux.
func Process(int) (Usage, error) { return Usage{}, nil }

// ResetPeak does nothing on systems other than Linux.
func ResetPeak(int) error { return nil }

// Self returns zero usage on systems other than Linux.
func Self() (Usage, error) { return Usage{}, nil }

func fdatasync(f *os.File) error { return f.Sync() }
