package kubeobjects

import (
	"bytes"
	"regexp"
	"slices"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
)

// A store that compresses would otherwise look better in the benchmarks than under Kubernetes.
func TestValuesCompressNoBetterThanStoredObjects(t *testing.T) {
	stored, _ := sample()
	encoder, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, compress := range map[string]func([]byte) []byte{
		"snappy": func(b []byte) []byte { return snappy.Encode(nil, b) },
		"zstd":   func(b []byte) []byte { return encoder.EncodeAll(b, nil) },
	} {
		for _, blockBytes := range []int{16 << 10, 256 << 10} {
			ratio := func(data []byte) float64 {
				sum := 0
				for block := range slices.Chunk(data, blockBytes) {
					sum += len(compress(block))
				}
				return float64(len(data)) / float64(sum)
			}
			limit := ratio(stored)
			for _, c := range []struct{ size, step int }{{256, 1}, {4 << 10, 1}, {4 << 10, 20_000}, {10 << 10, 1}, {1 << 20, 1}} {
				var values []byte
				for n := uint64(1e6); len(values) < len(stored); n += uint64(c.step) {
					values = append(values, Value(n, c.size)...)
				}
				got, report := ratio(values[:len(stored)]), t.Logf
				if got > limit {
					report = t.Errorf
				}
				report("%s, blocks of %d, %+v: values shrink %.2f times, stored objects %.2f", name, blockBytes, c, got, limit)
			}
		}
	}
}

func TestValuesAreDeterministicAndDistinct(t *testing.T) {
	stored, _ := sample()
	for _, size := range []int{0, 1, 8, 256, 4 << 10, len(stored) + 1} {
		seen := map[string]bool{}
		for _, n := range []uint64{0, 1, uint64(len(stored)), 1<<64 - 1} {
			value := Value(n, size)
			if len(value) != size || !bytes.Equal(value, Value(n, size)) {
				t.Errorf("Value(%d, %d) has %d bytes, or changes between calls", n, size, len(value))
			}
			seen[string(value)] = true
		}
		if size >= 8 && len(seen) != 4 {
			t.Errorf("4 numbers have %d different values of %d bytes", len(seen), size)
		}
	}
}

func TestIdentifiersAreNotTakenFromTheSample(t *testing.T) {
	stored, _ := sample()
	value := Value(0, len(stored))
	for _, pattern := range []string{
		`\$[0-9a-f-]{36}`, `containerd://\w{64}`, `sha256:\w{64}`, `kube-api-access-\w{5}`, `10\.128\.\d+\.\d+`,
		`\x08\x08.{1,4}[\x06\x07]\x10\x00`,
	} {
		matches, same := regexp.MustCompile(pattern).FindAllIndex(stored, 100), 0
		for _, m := range matches {
			if bytes.Equal(stored[m[0]:m[1]], value[m[0]:m[1]]) {
				same++
			}
		}
		if len(matches) == 0 || same > 0 {
			t.Errorf("%s: %d of %d matches are unchanged", pattern, same, len(matches))
		}
	}
}

func TestSampleHasNoCredentialsOrLocalNames(t *testing.T) {
	stored, _ := sample()
	for _, text := range []string{"-----BEGIN", "LS0tLS1CRUdJT", "eyJhbGci", "\x06Secret", "127.0.0.1", "/tmp/", "/home/"} {
		if bytes.Contains(stored, []byte(text)) {
			t.Errorf("the sample contains %q", text)
		}
	}
}

func BenchmarkValue(b *testing.B) {
	b.SetBytes(int64(len(Value(0, 10<<10))))
	for n := uint64(0); b.Loop(); n++ {
		Value(n, 10<<10)
	}
}
