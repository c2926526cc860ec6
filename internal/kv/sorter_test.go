package kv

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

func TestSorterOrdersKeysWithLongPrefixesAndZeros(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	for _, fileBytes := range []int{1000, 50_000, 1 << 20} {
		s := bulk.Sorter{Scratch: bulk.Scratch{FS: crashfs.New(), Dir: "/", FileBytes: fileBytes}}
		var got, want []string
		var err error
		for range 3000 {
			key := strings.Repeat("p", []int{0, 7, 8, 300}[rnd.IntN(4)])
			for range rnd.IntN(12) {
				key += []string{"\x00", "\x00", "\xff"}[rnd.IntN(3)]
			}
			want, err = append(want, key), errors.Join(err, s.Add([]byte(key), []byte(key)))
		}
		err = errors.Join(err, s.Drain(t.Context(), func(_, value []byte) error {
			got = append(got, string(value))
			return nil
		}))
		if slices.Sort(want); err != nil || !slices.Equal(got, want) {
			t.Errorf("runs of %d bytes: the order is wrong (%v)", fileBytes, err)
		}
	}
}
