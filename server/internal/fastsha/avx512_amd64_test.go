//go:build !purego

package fastsha

import (
	"bytes"
	"crypto/sha256"
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/cpu"
)

// Writes of one byte reach every length of the padding. Calling Sum in between must not change the hash.
func TestSumsAreThoseOfTheStandardLibrary(t *testing.T) {
	if !cpu.X86.HasAVX512VL {
		t.Skip("the processor has no AVX-512")
	}
	random := rand.NewChaCha8([32]byte{})
	for _, longest := range []uint64{1, blockLen, 5 * groupLen} {
		got, want, size := newDigest(), sha256.New(), 0
		for range 8 * groupLen {
			if g, w := got.Sum(nil), want.Sum(nil); !bytes.Equal(g, w) {
				t.Fatalf("the sum of %d bytes is %x, want %x", size, g, w)
			}
			b := make([]byte, random.Uint64()%(longest+1))
			_, _ = random.Read(b)
			n, _ := got.Write(b)
			want.Write(b)
			size += n
		}
	}
}

func BenchmarkWrite(b *testing.B) {
	data := make([]byte, 256<<10)
	for name, h := range map[string]Hash{"fastsha": New(), "standard": sha256.New()} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(data)))
			for b.Loop() {
				_, _ = h.Write(data)
			}
		})
	}
}
