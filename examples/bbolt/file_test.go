package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"
)

// describe lists the sequence, the keys and the lengths of the values of b and of its nested buckets.
func describe(path string, b *bolt.Bucket) []string {
	lines := []string{fmt.Sprint(path, " sequence ", b.Sequence())}
	c := b.Cursor()
	for key, value := c.First(); key != nil; key, value = c.Next() {
		if nested := b.Bucket(key); nested != nil {
			lines = append(lines, describe(path+"/"+string(key), nested)...)
		} else {
			lines = append(lines, fmt.Sprintf("%s/%s has %d bytes", path, key, len(value)))
		}
	}
	return lines
}

func TestCompactCopyKeepsNestedBucketsAndSequences(t *testing.T) {
	dir := t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	begin := func(name string, writable bool) *bolt.Tx {
		db, err := bolt.Open(filepath.Join(dir, name), 0o600, nil)
		check(err)
		tx, err := db.Begin(writable)
		check(err)
		t.Cleanup(func() { check(errors.Join(tx.Rollback(), db.Close())) })
		return tx
	}
	src := begin("original", true)
	jobs, err := src.CreateBucket([]byte("jobs"))
	check(err)
	for depth, b := uint64(1), jobs; depth <= 3; depth++ {
		check(b.SetSequence(40 + depth))
		check(b.Put([]byte("large"), make([]byte, syncBytes))) // the copy needs a second transaction
		check(b.Put([]byte("nil"), nil))
		_, err = b.CreateBucket([]byte("empty"))
		check(err)
		b, err = b.CreateBucket([]byte("queue"))
		check(err)
	}

	check(writeCompact(t.Context(), filepath.Join(dir, "copy"), src))
	got, want := describe("jobs", begin("copy", false).Bucket([]byte("jobs"))), describe("jobs", jobs)
	if !slices.Equal(got, want) {
		t.Errorf("the copy has %q, want %q", got, want)
	}
}
