package snapshot

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/statemachine"
)

// saveWith returns a snapshot of s.
func saveWith(t *testing.T, s Store, f Format, note Note) []byte {
	t.Helper()
	var file bytes.Buffer
	must(t, Save(t.Context(), &file, s, SaveOptions{Format: f, Note: note}))
	return file.Bytes()
}

func noteOf(t *testing.T, file []byte) Note {
	t.Helper()
	f, err := Open(t.Context(), bytes.NewReader(file), Options{SkipHashCheck: true})
	must(t, err)
	defer f.Close()
	return f.Note
}

func TestNoteSurvivesEachConversion(t *testing.T) {
	s, _, _ := sample(t, 10)
	on, err := s.Journal().Encode(journal.Command{On: true, Record: []byte(`{"settings":{"encrypt_to":["key"]}}`)})
	must(t, err)
	_, err = s.Apply(100, []statemachine.Entry{{Index: 100, Command: on}})
	must(t, err)
	given := Note{Doubt: []string{"a", "b"}, Safeguards: &cluster.Safeguards{Voters: 2, Keyring: "sealed"}}
	want := given
	want.HadBackups, want.EncryptedBackups = true, true
	for _, from := range []Format{Etcd, Native} {
		must(t, WithStore(t.Context(), bytes.NewReader(saveWith(t, s, from, given)), Options{}, func(s *kv.Store, n Note) error {
			for _, to := range []Format{Etcd, Native} {
				if got := noteOf(t, saveWith(t, s, to, n)); !reflect.DeepEqual(got, want) {
					t.Errorf("from %q to %q: got %+v, want %+v", from, to, got, want)
				}
			}
			return nil
		}))
	}
}

func TestLongDoubtIsShortened(t *testing.T) {
	s, _, _ := sample(t, 10)
	got := noteOf(t, saveWith(t, s, Etcd, Note{Doubt: slices.Repeat([]string{"a key"}, 1099)})).Doubt
	if len(got) != maxDoubt || got[maxDoubt-1] != "the data of 1000 more losses" {
		t.Errorf("got %q", got)
	}
}

// etcd keeps the bucket, so each of its later snapshots would have the doubt and the safeguards of an earlier cluster.
func TestNoteIsIgnoredOnceEtcdHasWrittenTheFile(t *testing.T) {
	s, _, _ := sample(t, 10)
	file, path := saveWith(t, s, Etcd, Note{Doubt: []string{"a"}}), filepath.Join(t.TempDir(), "db")
	must(t, os.WriteFile(path, file[:len(file)-ChecksumLen], 0o600))
	db, err := bolt.Open(path, 0o600, nil)
	must(t, err)
	must(t, db.Update(func(tx *bolt.Tx) error {
		return tx.Bucket([]byte("meta")).Put([]byte("consistent_index"), make([]byte, 8))
	}))
	must(t, db.Close())
	file, err = os.ReadFile(path)
	must(t, err)
	if got := noteOf(t, file); len(got.Doubt) > 0 {
		t.Errorf("got %+v", got)
	}
}
