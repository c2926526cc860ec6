//go:build !linux

package ramdisk

func usable(string) bool { return false }
