//go:build !purego

package fastsha

import (
	"crypto/fips140"
	"encoding/binary"

	"github.com/klauspost/cpuid/v2"
	"golang.org/x/sys/cpu"
)

func init() {
	if cpu.X86.HasAVX512VL && !cpuid.CPU.Has(cpuid.SHA) && !fips140.Enabled() {
		newHash = newDigest
	}
}

const (
	blockLen = 64
	groupLen = 8 * blockLen // the message schedules of eight blocks are computed together
)

// digest is a [Hash] that uses AVX-512.
type digest struct {
	state   [8]uint32      // the variables e, c, f, d, g, a, h, b of FIPS 180-4, as hashBlocks pairs them
	pending [groupLen]byte // its first size%groupLen bytes are not hashed yet
	size    uint64
}

func newDigest() Hash {
	return &digest{state: [8]uint32{
		0x510e527f, 0x3c6ef372, 0x9b05688c, 0xa54ff53a, 0x1f83d9ab, 0x6a09e667, 0x5be0cd19, 0xbb67ae85,
	}}
}

// Write implements [Hash].
func (d *digest) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		for ; d.size%groupLen == 0 && len(rest) > groupLen; rest, d.size = rest[groupLen:], d.size+groupLen {
			hashBlocks(&d.state, (*[groupLen]byte)(rest), groupLen/blockLen, &roundConstants)
		}
		n := copy(d.pending[d.size%groupLen:], rest)
		if rest, d.size = rest[n:], d.size+uint64(n); d.size%groupLen == 0 {
			hashBlocks(&d.state, &d.pending, groupLen/blockLen, &roundConstants)
		}
	}
	return len(b), nil
}

// Sum implements [Hash].
func (d *digest) Sum(b []byte) []byte {
	final, padding := *d, [blockLen]byte{0x80}
	_, _ = final.Write(binary.BigEndian.AppendUint64(padding[:blockLen-(d.size+8)%blockLen], 8*d.size))
	if n := final.size % groupLen / blockLen; n > 0 {
		hashBlocks(&final.state, &final.pending, n, &roundConstants)
	}
	for _, i := range [...]int{5, 7, 1, 3, 0, 2, 4, 6} { // a to h
		b = binary.BigEndian.AppendUint32(b, final.state[i])
	}
	return b
}

// hashBlocks updates state with the first n blocks of group. n must be from 1 to 8.
//
//go:noescape
func hashBlocks(state *[8]uint32, group *[groupLen]byte, n uint64, k *[64]uint32)

var roundConstants = [64]uint32{
	0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
	0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
	0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
	0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
	0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
	0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
	0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
	0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
}
