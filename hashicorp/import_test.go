package hashicorp_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// entries returns a log with one entry for each digit in terms, and none for a dot. The first is the configuration.
func entries(terms string, c raft.Configuration) (logs []*raft.Log) {
	for i, term := range terms {
		log := &raft.Log{
			Index:      uint64(i + 1),
			Term:       uint64(term - '0'),
			Data:       fmt.Appendf(nil, "key%d=%c", i+1, term),
			Extensions: []byte("extension"),
			AppendedAt: time.Unix(int64(i), 5).UTC(),
		}
		if i == 0 {
			log.Type, log.Data = raft.LogConfiguration, raft.EncodeConfiguration(c)
		}
		if term != '.' {
			logs = append(logs, log)
		}
	}
	return logs
}

// writeSources writes the directories of a cluster. Each description is a member's log, followed by the logs of which
// it has snapshots, all in the notation of entries. A member with an empty description is left out.
func writeSources(t *testing.T, open opener, c raft.Configuration, members ...string) (sources []hashicorp.Source) {
	for i, m := range members {
		if m == "" {
			continue
		}
		dir, fields := t.TempDir(), strings.Fields(m)
		s := open(t, dir)
		for _, log := range entries(fields[0], c) {
			check(t, s.StoreLog(log))
		}
		check(t, s.SetUint64([]byte("CurrentTerm"), 12))
		check(t, s.Close())
		for _, terms := range fields[1:] {
			logs := entries(terms, c)
			last := logs[len(logs)-1]
			sink, err := openSnapshots(t, dir).Create(1, last.Index, last.Term, c, 1, new(raft.InmemTransport))
			check(t, err)
			check(t, json.NewEncoder(sink).Encode(logs[1:]))
			sink.Write(make([]byte, 10_000)) // kv doesn't read this
			check(t, sink.Close())
		}
		sources = append(sources, hashicorp.Source{ID: c.Servers[i].ID, Dir: dir})
	}
	return sources
}

// damage changes each occurrence of text in the one file that matches the pattern.
func damage(t *testing.T, s hashicorp.Source, pattern, text string) {
	files, _ := filepath.Glob(filepath.Join(s.Dir, pattern))
	b, err := os.ReadFile(files[0])
	check(t, err)
	check(t, os.WriteFile(files[0], bytes.ReplaceAll(b, []byte(text), []byte("?"+text[1:])), 0o600))
}

// wantImport checks that a node has the given log after the import, and that the indexes go on from there.
func wantImport(t *testing.T, opt hashicorp.ImportOptions, terms string) hashicorp.Imported {
	t.Helper()
	c := newCluster(t, 1, fsms["FSM"], nil)
	opt.Name = "n1"
	imported, err := hashicorp.Import(t.Context(), c.Dir("n1"), opt)
	check(t, err)
	c.Start()
	defer c.Crash()
	m := c.Leader(t.Context())
	got, _ := json.Marshal(append([]*raft.Log{}, kvOf(m.Machine).applied()...))
	if want, _ := json.Marshal(entries(terms, voters(1))[1:]); !bytes.Equal(got, want) {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if got := kvOf(m.Machine).configurations; imported.SnapshotIndex == 0 && !slices.Equal(got, []uint64{1}) {
		t.Errorf("StoreConfiguration got the indexes %v", got)
	}
	if r := apply(t, m, "a=1"); r.Index != uint64(len(terms)+1) || imported.Term != 12 || r.Term <= 12 {
		t.Errorf("%+v follows %+v", r, imported)
	}
	return imported
}

// wantRefusal checks that the import fails with the text, and that no node can start afterwards.
func wantRefusal(t *testing.T, text string, sources ...hashicorp.Source) error {
	t.Helper()
	dir := t.TempDir()
	_, err := hashicorp.Import(t.Context(), dir, hashicorp.ImportOptions{Sources: sources})
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v, want %q", err, text)
	}
	if _, left := muster.Inspect(dir); len(sources) > 0 && !strings.Contains(fmt.Sprint(left), "repeat the restore") {
		t.Errorf("the directory is not marked as incomplete: %v", left)
	}
	return err
}

func TestImportFindsTheCommittedLog(t *testing.T) {
	depth.NoRace(t)
	for name, c := range map[string]struct{ members, want string }{
		"only bootstrapped":                {"1,1,1", "1"},
		"one server":                       {"1222", "1222"},
		"lagging follower":                 {"12,1222,1222", "1222"},
		"uncommitted tail":                 {"12,122222,1222", "1222"},
		"longer log of a deposed leader":   {"1222222,1233,1233", "1233"},
		"the missing member may have it":   {"12,,1222", "1222"},
		"two uncommitted tails":            {"1222,123,12", "12"},
		"half of four voters":              {"122,122,12,12", "122"},
		"snapshot and log":                 {"..2223 1222,122223,12", "122223"},
		"only snapshots":                   {". 1222,. 1222,12", "1222"},
		"only the snapshot is committed":   {"....22 1222,1222,12", "1222"},
		"snapshot of another member":       {". 1222,...222,...222", "122222"},
		"old log beyond a later snapshot":  {"1222222 1233,,122222222", "1233"},
		"snapshot that only a leader took": {"122 1222,122,122", "1222"},
	} {
		t.Run(name, func(t *testing.T) {
			withEachStore(t, func(t *testing.T, open opener) {
				members := strings.Split(c.members, ",")
				wantImport(t, hashicorp.ImportOptions{Sources: writeSources(t, open, voters(len(members)), members...)}, c.want)
			})
		})
	}
}

// TestImportedLogIsAppliedOnce: without a snapshot, nothing resets the FSM before the imported commands.
func TestImportedLogIsAppliedOnce(t *testing.T) {
	for _, importers := range [][]string{{"n3"}, {"n1", "n2", "n3"}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, c := t.Context(), newCluster(t, 3, fsms["BatchingFSM"], nil)
			sources := writeSources(t, openBolt, voters(1), "1222")
			for _, name := range importers {
				_, err := hashicorp.Import(ctx, c.Dir(name), hashicorp.ImportOptions{Name: name, Sources: sources})
				check(t, err)
			}
			c.Start()
			c.Ready(ctx)
			c.Agree(ctx)
			var backup bytes.Buffer
			_, err := c.Member("n3").Backup(ctx, &backup)
			check(t, err)
			if pairs := startOld(t, openBolt, backup.Bytes()).leader(t).fsm.pairs(t); len(pairs) != 3 {
				t.Errorf("got %v, want 3 keys", pairs)
			}
		})
	}
}

func TestImportNeedsAMajorityOfVoters(t *testing.T) {
	withEachStore(t, func(t *testing.T, open opener) {
		c := voters(4)
		c.Servers[3].Suffrage = raft.Nonvoter
		s := writeSources(t, open, c, "122", "12", "", "12")
		if err := wantRefusal(t, "got 1, need 2", s[1:]...); !errors.Is(err, hashicorp.ErrNoMajority) {
			t.Error(err)
		}
		wantImport(t, hashicorp.ImportOptions{Sources: s[1:], AllowMinority: true}, "12")
		wantImport(t, hashicorp.ImportOptions{Sources: s}, "122")

		log := open(t, s[0].Dir)
		check(t, log.StoreLog(&raft.Log{Index: 4, Term: 2, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(voters(4))}))
		log.Close()
		wantRefusal(t, "got 2, need 3", s[:2]...)
	})
}

func TestImportRefusesWrongSources(t *testing.T) {
	withEachStore(t, func(t *testing.T, open opener) {
		s := writeSources(t, open, voters(3), "122", "122", ".")
		wantRefusal(t, "Sources is empty")
		wantRefusal(t, "neither log entries nor a snapshot", s...)
		wantRefusal(t, "ID is not set", hashicorp.Source{Dir: s[0].Dir})
		wantRefusal(t, "Dir is not set", hashicorp.Source{ID: "n1"})
		wantRefusal(t, "mistyped", hashicorp.Source{ID: "n1", Dir: filepath.Join(s[0].Dir, "mistyped")})
		wantRefusal(t, "has no store", hashicorp.Source{ID: "n1", Dir: t.TempDir()})
		wantRefusal(t, "same member", s[0], hashicorp.Source{ID: "n2", Dir: s[0].Dir})
		wantRefusal(t, "same member", s[0], hashicorp.Source{ID: "n1", Dir: s[1].Dir})
		wantRefusal(t, "not one of the cluster's servers", s[0], hashicorp.Source{ID: "n7", Dir: s[1].Dir})
		wantRefusal(t, "different clusters", writeSources(t, open, voters(3), "1224", "1334")...)
		wantRefusal(t, "entry 4: log not found", writeSources(t, open, voters(1), "....22 122")...)
		if _, err := hashicorp.Import(t.Context(), s[0].Dir, hashicorp.ImportOptions{Sources: s[:2]}); !errors.Is(err, muster.ErrConfig) {
			t.Errorf("import into a source: %v", err)
		}
		defer open(t, s[1].Dir).Close()
		if err := wantRefusal(t, `"n2"`, s[:2]...); !errors.Is(err, hashicorp.ErrInUse) {
			t.Error(err)
		}
	})
}

func TestImportSkipsADamagedSnapshot(t *testing.T) {
	withEachStore(t, func(t *testing.T, open opener) {
		for _, file := range []string{"state.bin", "meta.json"} {
			damaged := func(members ...string) []hashicorp.Source {
				s := writeSources(t, open, voters(len(members)), members...)
				damage(t, s[0], "snapshots/3-4-*/"+file, "Index")
				return s
			}
			for _, members := range [][]string{{"..333 12 1233"}, {"12333 1233"}, {"....3 1233", "....3 1233"}} {
				if got := wantImport(t, hashicorp.ImportOptions{Sources: damaged(members...)}, "12333"); len(got.Damage) != 1 {
					t.Errorf("damage: %v", got.Damage)
				}
			}
			wantRefusal(t, "no intact snapshot", damaged("....3 12 1233")...)
			wantRefusal(t, "no intact snapshot", damaged("12 12 1233")...)
			wantRefusal(t, "entry 4 was not committed", damaged("12223 12 1233")...)
		}
	})
}

func TestImportNoticesADamagedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := writeSources(t, openBolt, voters(3), "1222", "1222", "1222")
		damage(t, s[0], "raft.db", "key3")
		wantRefusal(t, "entry 3 differs", s...)
		check(t, os.Truncate(filepath.Join(s[0].Dir, "raft.db"), int64(2*os.Getpagesize())))
		wantRefusal(t, "raft.db", s...)

		// That n1 seems to lack entries must not count as proof that they were not committed.
		s = writeSources(t, openWAL, voters(3), "1222", "12", "1222")
		damage(t, s[0], "wal/*.wal", "key3")
		wantImport(t, hashicorp.ImportOptions{Sources: s}, "1222")
		wantRefusal(t, "damaged after entry 2", s[:2]...)
	})
}

func TestImportIgnoresDeletedEntries(t *testing.T) {
	withEachStore(t, func(t *testing.T, open opener) {
		s := writeSources(t, open, voters(1), "1222222 122")
		log := open(t, s[0].Dir)
		check(t, errors.Join(log.DeleteRange(5, 7), log.DeleteRange(1, 2), log.Close()))
		wantImport(t, hashicorp.ImportOptions{Sources: s}, "1222")
		log = open(t, s[0].Dir)
		check(t, errors.Join(log.StoreLogs(entries("....3", voters(1))), log.Close()))
		wantImport(t, hashicorp.ImportOptions{Sources: s}, "12223")
	})
}

func TestImportFindsStoresByTheirContent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := writeSources(t, openBolt, voters(1), ". 12") // raft.db is only the stable store
		log, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(s[0].Dir, "logs.dat"), MsgpackUseNewTimeFormat: true})
		check(t, err)
		check(t, errors.Join(log.StoreLogs(entries("..22", voters(1))), log.Close()))
		wantImport(t, hashicorp.ImportOptions{Sources: s}, "1222")

		second := openBolt(t, s[0].Dir)
		check(t, errors.Join(second.StoreLogs(entries("..3", voters(1))), second.Close()))
		wantRefusal(t, "several logs", s...)
		s[0].LogPath = filepath.Join(s[0].Dir, "raft.db")
		wantImport(t, hashicorp.ImportOptions{Sources: s}, "123")
	})
}

// watchedSnapshots calls a function before it opens a snapshot.
type watchedSnapshots struct {
	raft.SnapshotStore
	opening func()
}

func (s watchedSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.opening()
	return s.SnapshotStore.Open(id)
}

func TestImportCanBeRepeatedOnlyUntilItSucceeds(t *testing.T) {
	withEachStore(t, func(t *testing.T, open opener) {
		from, dir := writeSources(t, open, voters(1), "..22 12")[0].Dir, t.TempDir()
		log := open(t, from)
		defer log.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		opt := hashicorp.ImportOptions{Sources: []hashicorp.Source{{
			ID:       "n1",
			LogStore: log,
			SnapshotStore: watchedSnapshots{openSnapshots(t, from), func() {
				if files, _ := os.ReadDir(dir); len(files) > 0 {
					cancel()
				}
			}},
		}}}
		for _, want := range []error{context.Canceled, nil, muster.ErrData} {
			if _, err := hashicorp.Import(ctx, dir, opt); !errors.Is(err, want) {
				t.Fatalf("got %v, want %v", err, want)
			}
			ctx = t.Context()
		}
		wantImport(t, opt, "1222")
	})
}
