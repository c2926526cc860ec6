//go:build !linux

package measure

import "math"

// DeviceBytes returns 0 on systems other than Linux.
func DeviceBytes(string) (int64, error) { return 0, nil }

// DirtiedBytes returns 0 on systems other than Linux.
func DirtiedBytes(int) (int64, error) { return 0, nil }

// DiskBytes returns 0 on systems other than Linux.
func DiskBytes(string) (int64, error) { return 0, nil }

// EmptyPageCache does nothing on systems other than Linux.
func EmptyPageCache(string) error { return nil }

// FreeBytes reports unlimited space on systems other than Linux.
func FreeBytes(string) (int64, error) { return math.MaxInt64, nil }
