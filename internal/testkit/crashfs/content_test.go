package crashfs

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestContentReadsLikeASlice(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var c content
		var want []byte
		for step := range 30 {
			before, wantBefore := c.clone(), slices.Clone(want)
			e := extent{rng.Int64N(100), bytes.Repeat([]byte{byte(step + 1)}, rng.IntN(20))}
			c.write(e)
			want = append(want, make([]byte, max(0, int(e.end())-len(want)))...)
			copy(want[e.off:], e.data)

			off, got := rng.IntN(130), bytes.Repeat([]byte{0xff}, rng.IntN(50))
			wantPart := want[min(off, len(want)):min(off+len(got), len(want))]
			if got = got[:c.readAt(got, int64(off))]; !bytes.Equal(got, wantPart) || !bytes.Equal(c.bytes(), want) {
				t.Fatalf("seed %d: read %v at %d of %v, want %v of %v", seed, got, off, c.bytes(), wantPart, want)
			}
			if !bytes.Equal(before.bytes(), wantBefore) {
				t.Fatalf("seed %d: a write has changed a clone", seed)
			}
		}
	}
}
