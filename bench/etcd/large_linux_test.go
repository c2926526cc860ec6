package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/bench/internal/measure"
)

func TestSmallDiskIsRefusedBeforeAnySuiteRuns(t *testing.T) {
	err := run(t.Context(), []string{"-only", "puts,large", "-large-mb", "2000000000", "-data-dir", t.TempDir()})
	if err == nil || !strings.Contains(err.Error(), "lower -large-mb") {
		t.Errorf("got %v, want advice to lower the size", err)
	}
}

// The checks of the steps rely on the order of the versions, and a server refuses a key that is put twice.
func TestFillWritesBothVersionsOfEachKeyInOrder(t *testing.T) {
	const keys = 100
	versions := make([]int, keys)
	for writer := range largeWriters {
		for _, batch := range fillBatches(keys, writer, 16) {
			seen := map[int]bool{}
			for _, v := range batch {
				if seen[v.key] || v.version != versions[v.key] {
					t.Fatalf("the transaction %v repeats key %d, or skips a version", batch, v.key)
				}
				seen[v.key] = true
				versions[v.key]++
			}
		}
	}
	if slices.Min(versions) != 2 || slices.Max(versions) != 2 {
		t.Errorf("the keys have %v versions, want 2 each", versions)
	}
}

func TestEachLargeStoreHasItsOwnServers(t *testing.T) {
	s, err := parse([]string{"-only", "large", "-systems", "muster", "-large-mb", "300,100", "-load", "hash|join"})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, group := range s.suites[0].groups(s.points(s.suites[0], measure.About{})) {
		got = append(got, fmt.Sprint(len(group), " steps at ", group[0].cluster.size))
	}
	if want := []string{"2 steps at 100 MB", "2 steps at 300 MB"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
