// Package kubeobjects generates values for benchmarks that compress no better than the objects of Kubernetes.
//
// The file sample.zst holds the values that kube-apiserver 1.34.3 stored in the suite controlplane, concatenated
// in key order: pods, events, ReplicaSets, Deployments, nodes and others. To record it again, run in bench:
//
//	go run ./etcd -only controlplane -systems muster -rounds 1 -nodes 60 -roll-time 20s \
//		-record-objects internal/kubeobjects/sample.zst
package kubeobjects

import (
	_ "embed"
	"math/big"
	"sort"
	"sync"

	"github.com/klauspost/compress/zstd"
)

//go:embed sample.zst
var compressed []byte

// sample returns the recorded Kubernetes objects, and their variable fields, such as UIDs, sorted by offset.
var sample = sync.OnceValues(func() ([]byte, []field) {
	decoder, err := zstd.NewReader(nil)
	if err != nil {
		panic(err)
	}
	defer decoder.Close()
	data, err := decoder.DecodeAll(compressed, nil)
	if err != nil {
		panic(err)
	}
	// Shorten the sample to a prime length. Values are cut from it one after another, wrapping around at the end. With
	// a prime length they start at every offset before any offset repeats.
	for !big.NewInt(int64(len(data))).ProbablyPrime(0) {
		data = data[:len(data)-1]
	}
	return data, findFields(data)
})

// Value returns the nth test value, of the given size in bytes. It is deterministic and safe for concurrent use.
//
// Consecutive values are cut from adjacent parts of the sample data, so they are about as similar as the values of
// neighbouring keys. Names, UIDs, hashes, addresses and times are regenerated for each value. The result is not a
// decodable Kubernetes object.
func Value(n uint64, size int) []byte {
	data, fields := sample()
	value, length := make([]byte, size), uint64(len(data))
	from, seed := int(n%length*uint64(size)%length), mix(n)
	for rest := value; len(rest) > 0; from, seed = 0, mix(seed) {
		piece := rest[:copy(rest, data[from:])]
		first := sort.Search(len(fields), func(i int) bool { return fields[i].end > from })
		for _, f := range fields[first:] {
			if f.start >= from+len(piece) {
				break
			}
			f.vary(piece[max(f.start-from, 0):min(f.end-from, len(piece))], seed)
		}
		rest = rest[len(piece):]
	}
	// Make the last bytes unique, in case this piece of the sample contains no variable field.
	for i := range min(size, 8) {
		value[size-1-i] = byte(seed >> (8 * i))
	}
	return value
}

// mix is a step of the generator SplitMix64. Different arguments have different results.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
