package kv

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

func fullSpeed(int) error { return nil }

// largestTable returns the path and the content of the largest table in a subdirectory of dir.
func largestTable(t *testing.T, dir string) (path string, content []byte) {
	t.Helper()
	tables, _ := filepath.Glob(filepath.Join(dir, "*", "*.sst"))
	for _, table := range tables {
		b, err := os.ReadFile(table)
		must(t, err)
		if len(b) > len(content) {
			path, content = table, b
		}
	}
	return path, content
}

// The table has several versions of each key, so that it has every kind of block that the store uses.
func TestVerifyCoversEveryByteOfATable(t *testing.T) {
	depth.NoRace(t)
	s, image := openFilledStore(t, vfs.Default, t.TempDir(), "value", 30), t.TempDir()
	defer s.Close()
	must(t, s.Checkpoint(image))
	table, b := largestTable(t, image)
	files := []string{"db/" + filepath.Base(table)}
	f, err := os.OpenFile(table, os.O_WRONLY, 0)
	must(t, err)
	defer f.Close()
	for at := range b {
		f.WriteAt([]byte{b[at] ^ 1<<(at%8)}, int64(at))
		if err := s.VerifyCheckpoint(image, 30, files, fullSpeed); !errors.Is(err, statemachine.ErrDamaged) {
			t.Errorf("byte %d of %d: %v", at, len(b), err)
		}
		f.WriteAt(b[at:at+1], int64(at))
	}
	must(t, s.VerifyCheckpoint(image, 30, files, fullSpeed))
	if err := s.VerifyCheckpoint(image, 31, files, fullSpeed); !errors.Is(err, statemachine.ErrDamaged) {
		t.Errorf("a checkpoint that lacks an entry: %v", err)
	}
}

func applyNext(t *testing.T, s *Store, request proto.Message) error {
	index := s.engine().State().Applied + 1
	_, err := s.Apply(index, []statemachine.Entry{{Index: index, Command: encode(t, request), Wanted: true}})
	return err
}

// watchAll watches all keys until the watch fails.
func watchAll(t *testing.T, s *Store, from int64, prevKV bool) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	w := s.NewWatches()
	defer w.Close()
	_, err := w.Add(1, WatchSpec{Key: []byte{0}, End: []byte{0}, From: from, PrevKV: prevKV})
	for err == nil {
		_, err = w.Next(ctx)
	}
	return err
}

// valueReaders lists operations that read all values of a store.
func valueReaders() map[string]func(*testing.T, *Store) error {
	return map[string]func(*testing.T, *Store) error{
		"range": func(t *testing.T, s *Store) error {
			_, err := s.Range(t.Context(), all())
			return err
		},
		"apply": func(t *testing.T, s *Store) error {
			values := &pb.Compare{Key: []byte{0}, RangeEnd: []byte{0}, Target: pb.Compare_VALUE, Result: pb.Compare_NOT_EQUAL}
			return applyNext(t, s, &pb.TxnRequest{Compare: []*pb.Compare{values}})
		},
		"compaction": func(t *testing.T, s *Store) error {
			for _, key := range []string{"\x00", "\xff"} { // the next table overlaps all versions
				must(t, s.engine().Live().DB.Delete(mvcc.AppendPrefix(nil, []byte(key)), pebble.NoSync))
			}
			must(t, s.engine().Live().DB.Set(engine.StateKey, s.engine().Live().State.Load().Append(nil), pebble.NoSync))
			return s.engine().Live().DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false)
		},
		"watch": func(t *testing.T, s *Store) error {
			_, compacted := s.Revision()
			return watchAll(t, s, compacted+1, false)
		},
		"scrub": func(_ *testing.T, s *Store) error {
			err := s.Verify(fullSpeed)
			s.engine().Fail(err) // as the node does
			return err
		},
		"export": func(t *testing.T, s *Store) error {
			_, err := s.Export(t.Context(), etcdsnap.Note{}, func(int) {})
			return err
		},
		"native export": func(t *testing.T, s *Store) error {
			_, err := s.ExportNative(t.Context(), NativeOptions{})
			return err
		},
	}
}

// Whatever meets a damaged table gets an error instead of ending the process, and the node is told.
// The error must be the store's own, because Pebble's takes 20 s for each megabyte of the block.
func TestEveryReaderReportsDamage(t *testing.T) {
	depth.NoRace(t)
	value := make([]byte, 4<<10)
	rand.NewChaCha8([32]byte{}).Read(value)
	for name, read := range valueReaders() {
		for _, how := range []string{"changed", "truncated"} {
			t.Run(name+"/"+how, func(t *testing.T) {
				dir := t.TempDir()
				filled := &driver{TB: t, Store: openFilledStore(t, vfs.Default, dir, string(value), 10)}
				filled.waitForIndex()
				must(t, filled.Reclaim(t.Context())) // so that one table has all values
				must(t, filled.Close())
				s := openFilledStore(t, vfs.Default, dir, "", 0)
				defer s.Close()
				table, b := largestTable(t, dir)
				f, err := os.OpenFile(table, os.O_WRONLY, 0)
				must(t, err)
				defer f.Close()
				if how == "truncated" {
					f.Truncate(int64(len(b) / 2))
				} else {
					f.WriteAt([]byte{b[len(b)/2] ^ 1}, int64(len(b)/2))
				}
				if err := read(t, s); !IsDamage(err) {
					t.Fatalf("got %v, want damage", err)
				}
				err = <-s.Damaged()
				if !errors.Is(err, statemachine.ErrDamaged) || how == "changed" && !strings.Contains(err.Error(), "the block of") {
					t.Errorf("Damaged: %v", err)
				}
				if _, err := s.Range(t.Context(), &pb.RangeRequest{Key: []byte{0}, KeysOnly: true}); !IsDamage(err) {
					t.Errorf("the read of a health check: %v, want damage", err)
				}
			})
		}
	}
}

// Pebble reads the statistics of each table after Open, and repeats that until it succeeds. If it did so without a
// pause, virtual time would stop.
func TestDamagedTableKeepsNoCPUBusy(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		dir := t.TempDir()
		filled := openFilledStore(t, vfs.Default, dir, strings.Repeat("value", 100), 10)
		must(t, filled.Close())
		table, b := largestTable(t, dir)
		stopped := 0
		for at := len(b) - 1; at >= 0; at -= 50 {
			copied := t.TempDir()
			must(t, os.CopyFS(copied, os.DirFS(dir)))
			damaged := slices.Clone(b)
			damaged[at] ^= 1
			must(t, os.WriteFile(copied+strings.TrimPrefix(table, dir), damaged, 0o600))
			s := New(smallOptions(vfs.Default))
			_, err := s.Open(copied)
			time.Sleep(time.Second)
			if err != nil || s.engine().Failure() != nil {
				stopped++
			}
			s.Close()
		}
		if stopped == 0 {
			t.Error("no damage was noticed")
		}
	})
}

// A store that has failed no longer lists its tables. Verify must not conclude that a compaction has replaced the
// damaged table.
func TestVerifyReportsDamageThatAnotherReaderFindsFirst(t *testing.T) {
	dir := t.TempDir()
	d := &driver{TB: t, Store: openFilledStore(t, vfs.Default, dir, "value", 10)}
	defer d.Close()
	d.waitForIndex()
	must(t, d.Reclaim(t.Context()))
	err := d.Verify(func(int) error {
		d.engine().Fail(statemachine.ErrDamaged)
		tables, _ := filepath.Glob(filepath.Join(dir, "*", "*.sst"))
		for _, table := range tables {
			os.Truncate(table, 0) // an obsolete table may be gone already
		}
		return nil
	})
	if !errors.Is(err, statemachine.ErrDamaged) {
		t.Errorf("got %v, want damage", err)
	}
}
