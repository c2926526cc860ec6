// Package fastsha computes the SHA-256 of large files.
//
// Intel's Skylake and Cascade Lake servers have no SHA instructions. On them, crypto/sha256 takes half of the time of
// a restore, so this package uses AVX-512 instead. On all other processors, in FIPS mode, and with the build tag purego
// or GODEBUG=cpu.avx512vl=off, it uses crypto/sha256.
package fastsha

import (
	"crypto/sha256"
	"io"
)

// Hash is the part of [hash.Hash] that checksums need. Write never fails.
type Hash interface {
	io.Writer
	Sum(b []byte) []byte
}

// New returns a new SHA-256 hash.
func New() Hash { return newHash() }

var newHash = func() Hash { return sha256.New() }
