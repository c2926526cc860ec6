package snapshot_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/service/space"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const savedFile = "/virtual/saved.db"

// Patterns of the store's files. Values of 1 KiB or more are in blob files.
const tables, blobFiles = "machine/*/*.sst", "machine/*/*.blob"

// member is a host whose files a test damages.
type member struct {
	*servertest.Host
	t       *testing.T
	c       *servertest.Cluster
	rand    *rand.Rand
	spare   *servertest.Host // for restores
	written map[string]write // the newest acknowledged write of each key
	lease   int64
}

type write struct {
	value    []byte
	revision int64
}

func (m *member) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// found starts a cluster, and returns its first member. If snapshots is set, the member takes many.
func found(t *testing.T, c *servertest.Cluster, size int, snapshots bool) *member {
	c.Log = io.Discard
	hosts := c.Found(size, func(h *servertest.Host) {
		if snapshots {
			h.Config.Node.SnapshotLogBytes = 40 << 10
		}
	})
	m := &member{Host: hosts[0], t: t, c: c, rand: rand.New(rand.NewPCG(1, 2)), spare: c.Add(), written: map[string]write{}}
	m.spare.Config.Node.Seeds, m.spare.Config.Node.JoinOnly, m.spare.Config.Node.Single = nil, false, true
	lease, err := pb.NewLeaseClient(m.Conn()).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 1e6})
	m.must(err)
	m.lease = lease.ID
	_, err = pb.NewAuthClient(m.Conn()).RoleAdd(t.Context(), &pb.AuthRoleAddRequest{Name: "reader"})
	m.must(err)
	// A change of the roles flushes the store in the background. That flush must not include the test's writes.
	synctest.Wait()
	return m
}

// put writes n values of the given size. Some replace earlier ones.
func (m *member) put(n, size int) {
	conn := m.Conn()
	defer conn.Close()
	for range n {
		key, value := fmt.Sprintf("key-%03d", m.rand.IntN(500)), make([]byte, size)
		for i := range value {
			value[i] = byte(1 + m.rand.IntN(255))
		}
		resp, err := pb.NewKVClient(conn).Put(m.t.Context(), &pb.PutRequest{Key: []byte(key), Value: value, Lease: m.lease})
		m.must(err)
		m.written[key] = write{value, resp.Header.Revision}
	}
	time.Sleep(time.Second) // for a snapshot
}

// fill writes in three runs, so that the log has three segments.
func (m *member) fill(size int) {
	for run := range 3 {
		if run > 0 {
			m.Stop()
			m.must(m.Start())
			m.c.WaitReady(m.Host)
		}
		m.put(50_000/(size+100), size)
	}
}

// files returns the files of the data directory that match a pattern.
func (m *member) files(pattern string) []string {
	return slices.DeleteFunc(servertest.Files(m.Disk(), servertest.DataDir), func(name string) bool {
		ok, _ := path.Match(path.Join(servertest.DataDir, pattern), name)
		return !ok && pattern != ""
	})
}

// harm damages a file, and describes the damage.
func (m *member) harm(file, how string) string {
	b, err := m.Disk().ReadFile(file)
	m.must(err)
	used := len(bytes.TrimRight(b, "\x00"))
	at := m.rand.IntN(max(used, 1))
	switch {
	case how == "delete" || used == 0:
		m.must(m.Disk().Remove(file))
		return "delete " + file
	case how == "truncate":
		b = b[:at]
	case how == "zero":
		clear(b[at&^511 : min(len(b), at&^511+512)])
	case how == "header":
		at = m.rand.IntN(min(used, 100))
		fallthrough
	default:
		b[at] ^= byte(1 + m.rand.IntN(255))
	}
	m.must(m.Disk().WriteFile(file, b))
	return fmt.Sprintf("%s %s at byte %d of %d", how, file, at, used)
}

// harmValue changes a byte of the newest value of a key in all files that match the pattern.
func (m *member) harmValue(key, pattern string) {
	harmed := 0
	for _, file := range m.files(pattern) {
		b, err := m.Disk().ReadFile(file)
		m.must(err)
		if at := bytes.Index(b, m.written[key].value[8:40]); at >= 0 {
			b[at]++
			m.must(m.Disk().WriteFile(file, b))
			harmed++
		}
	}
	if harmed == 0 {
		m.t.Fatalf("no file %s has the value of %s", pattern, key)
	}
}

// oldestKey returns the key whose newest write is the oldest.
func (m *member) oldestKey() string {
	return slices.MinFunc(slices.Collect(maps.Keys(m.written)), func(a, b string) int {
		return int(m.written[a].revision - m.written[b].revision)
	})
}

// run starts the member, and returns the error with which it has ended after a pass of the scrub.
func (m *member) run() error {
	if err := m.Start(); err != nil {
		return err
	}
	time.Sleep(2 * time.Second)
	return m.Err()
}

// lacking returns the acknowledged writes that a host lacks.
func (m *member) lacking(h *servertest.Host) map[string]write {
	m.t.Helper()
	m.c.WaitReady(h)
	conn := h.Conn()
	defer conn.Close()
	resp, err := pb.NewKVClient(conn).Range(m.t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	m.must(err)
	lacking := maps.Clone(m.written)
	for _, x := range resp.Kvs {
		if bytes.Equal(x.Value, lacking[string(x.Key)].value) {
			delete(lacking, string(x.Key))
		}
	}
	return lacking
}

// save saves the stopped member and restores the file. It fails unless the report explains all that is missing.
func (m *member) save(what string, opt snapshot.SalvageOptions) snapshot.SalvageReport {
	m.t.Helper()
	m.Kill()
	before := m.Disk().String()
	opt.AllowLostUsers = true
	r, err := snapshot.Salvage(m.Context(), servertest.DataDir, savedFile, opt)
	if err != nil {
		m.t.Fatalf("%s: %v", what, err)
	}
	file, err := fsys.ReadFile(m.Disk(), savedFile)
	m.must(errors.Join(err, m.Disk().Remove(savedFile)))
	if after := m.Disk().String(); after != before {
		m.t.Fatalf("%s: the disk has changed from\n%s\nto\n%s", what, before, after)
	}
	m.spare.ReplaceDisk(crashfs.New())
	options := restore.Options{Name: m.spare.Name}
	if _, err = restore.Run(m.spare.Context(), restore.Snapshot{File: bytes.NewReader(file)}, servertest.DataDir, options); err != nil {
		m.t.Fatalf("%s: %v", what, err)
	}
	m.must(m.spare.Start())
	defer m.spare.Kill()
	for key, w := range m.lacking(m.spare) {
		if r.Complete || !explains(&r, []byte(key), w.revision) {
			m.t.Fatalf("%s: %s of revision %d is missing, but the report says %q", what, key, w.revision, r.Missing())
		}
	}
	if early := r.Revision <= 1; !early {
		ttl, err := pb.NewLeaseClient(m.spare.Conn()).LeaseTimeToLive(m.t.Context(), &pb.LeaseTimeToLiveRequest{ID: m.lease})
		m.must(err)
		_, err = pb.NewAuthClient(m.spare.Conn()).RoleGet(m.t.Context(), &pb.AuthRoleGetRequest{Role: "reader"})
		if ttl.TTL <= 0 && !r.Store.Leases || err != nil && !r.Store.Users {
			m.t.Fatalf("%s: the lease has the TTL %d, the role: %v; the report says %q", what, ttl.TTL, err, r.Missing())
		}
	}
	return r
}

// explains reports whether r says that a write is missing.
func explains(r *snapshot.SalvageReport, key []byte, revision int64) bool {
	return revision > r.Revision || r.WrongQuotaUsage || len(r.LostEntries) > 0 && r.Index >= r.LostEntries[0].First ||
		slices.ContainsFunc(r.Store.Keys, func(k engine.LostKey) bool { return bytes.Equal(k.Key, key) }) ||
		slices.ContainsFunc(r.Store.Ranges, func(keys engine.KeyRange) bool {
			return bytes.Compare(keys.First, key) <= 0 && (keys.Last == nil || bytes.Compare(key, keys.Last) <= 0)
		})
}

// check starts the damaged member. Either it has all writes, or it names the command that saves the rest.
func (m *member) check(what string) (started bool, r snapshot.SalvageReport) {
	m.t.Helper()
	unfit, _ := snapshot.MarkUnfit(m.Context(), &muster.Inspection{Dir: servertest.DataDir})
	err := m.run()
	if err == nil {
		if unfit {
			m.t.Fatalf("%s: the member starts, although force-new would refuse it", what)
		}
		if lacking := m.lacking(m.Host); len(lacking) > 0 {
			m.t.Fatalf("%s: the member runs without %d writes", what, len(lacking))
		}
		return true, r
	}
	if !errors.Is(err, muster.ErrData) || !strings.Contains(err.Error(), "muster snapshot save saved.db --data-dir "+servertest.DataDir) {
		m.t.Fatalf("%s: %v", what, err)
	}
	r = m.save(what, snapshot.SalvageOptions{})
	m.t.Logf("%s: %v; missing: %.200q", what, r.From, strings.Join(r.Missing(), "; "))
	return false, r
}

var kindsOfDamage = []string{"flip", "header", "zero", "truncate", "delete"}

func TestAnyDamageOfAnOnlyMember(t *testing.T) {
	depth.Slow(t)
	for i := range 4 {
		snapshots, killed := i&1 != 0, i&2 != 0
		t.Run(fmt.Sprintf("snapshots=%t,killed=%t", snapshots, killed), func(t *testing.T) {
			if !snapshots || killed {
				depth.Slow(t)
			}
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				m := found(t, c, 1, snapshots)
				m.put(10, 2000)
				m.fill(1000)
				if len(m.files(blobFiles)) == 0 {
					t.Fatal("the store has no blob file")
				}
				if killed {
					m.Kill()
				}
				m.Stop()
				image, files := m.Disk().Kill(), m.files("")
				files = slices.DeleteFunc(files, func(name string) bool { return path.Base(name) == "LOCK" })
				if killed { // the tests of package raftlog cover a lost end of the log
					newest := slices.Max(m.files("log/*.log"))
					files = slices.DeleteFunc(files, func(name string) bool { return name == newest })
				}
				for round := range depth.Pick(1, 3*len(kindsOfDamage)) {
					for k, file := range files {
						m.ReplaceDisk(image.Kill())
						what := m.harm(file, kindsOfDamage[(i+k+round)%len(kindsOfDamage)])
						// Every file has a second copy, except for those that the store shares with the snapshot.
						shared := snapshots && (path.Ext(file) == ".sst" || path.Ext(file) == ".blob")
						if started, _ := m.check(what); !started && !killed && !shared {
							t.Fatalf("%s: the member doesn't start", what)
						}
					}
				}
				files = slices.DeleteFunc(files, func(name string) bool { return path.Base(name) == "repairs" })
				for range depth.Pick(5, 150) {
					m.ReplaceDisk(image.Kill())
					var what []string
					for _, k := range m.rand.Perm(len(files))[:2] {
						what = append(what, m.harm(files[k], kindsOfDamage[m.rand.IntN(len(kindsOfDamage))]))
					}
					m.check(strings.Join(what, " and "))
				}
			})
		})
	}
}

// Each step of the repair is durable, and the damaged segment is never deleted.
func TestRepairOfAnOldEntrySurvivesPowerLoss(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		m := found(t, c, 1, false)
		m.put(10, 100)
		m.Stop()
		m.harmValue(m.oldestKey(), "log/*.log")
		image := m.Disk().Kill()
		for steps, finished := 1, false; !finished; steps += depth.Pick(7, 1) {
			m.ReplaceDisk(image.Kill())
			left := steps
			m.SetDiskHook(func(crashfs.Op) error {
				if left--; left == 0 {
					m.PowerOff(crashfs.None)
				}
				return nil
			})
			finished = m.Start() == nil
			m.Kill()
			m.SetDiskHook(nil)
			if started, _ := m.check(fmt.Sprint("step ", steps)); !started || len(m.files("damaged/log/*.log")) == 0 {
				t.Fatalf("step %d: started: %t, files: %q", steps, started, m.files(""))
			}
		}
	})
}

// After an orderly stop, the member knows where its log ended.
func TestEndOfTheLogIsDamagedAfterAStop(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		m := found(t, c, 1, false)
		m.put(3, 100)
		m.Stop()
		image, file := m.Disk().Kill(), m.files("log/*.log")[0]
		for back := 1; back < 400; back += depth.Pick(61, 1) {
			m.ReplaceDisk(image.Kill())
			b, err := m.Disk().ReadFile(file)
			m.must(err)
			end := len(bytes.TrimRight(b, "\x00")) - back
			m.must(m.Disk().WriteFile(file, b[:end]))
			if started, _ := m.check(fmt.Sprint("cut at ", end)); !started {
				t.Errorf("cut at %d: the member doesn't start", end)
			}
		}
	})
}

// After a crash, the log may have the only copy of an entry.
func TestLostEntryIsNamed(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		m := found(t, c, 1, false)
		m.put(10, 100)
		m.Kill()
		key := m.oldestKey()
		m.harmValue(key, "log/*.log")
		started, r := m.check("an entry")
		if started || r.Revision != m.written[key].revision-1 || len(r.LostEntries) != 1 || r.Unapplied < 9 {
			t.Errorf("started: %t, report: %+v", started, r)
		}
		if r := m.save("an entry", snapshot.SalvageOptions{SkipLost: true}); r.Revision != 10 || r.Complete {
			t.Errorf("with the later entries: %+v", r)
		}
	})
}

func TestDamagedValueCostsOnlyItsBlock(t *testing.T) {
	depth.NoRace(t)
	for size, files := range map[int]string{50: tables, 2000: blobFiles, 20_000: blobFiles} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			m := found(t, c, 1, true)
			m.fill(size)
			m.put(5, 20_000)
			m.Stop()
			key := m.oldestKey()
			m.harmValue(key, files)
			m.harm(slices.Min(m.files("snapshot/*/data/db/MANIFEST-*")), "delete")
			started, r := m.check("a value")
			named := slices.ContainsFunc(r.Store.Keys, func(k engine.LostKey) bool { return string(k.Key) == key })
			if started || !named || len(r.Store.Keys) > 1+(16<<10)/size || len(r.Store.Ranges) > 0 {
				t.Errorf("values of %d bytes: started: %t, missing: %q", size, started, r.Missing())
			}
			// A supervisor's next start must not serve until the scrub finds the damage again.
			if err := m.Start(); !errors.Is(err, muster.ErrData) {
				t.Errorf("the next start: %v", err)
			}
		})
	}
}

// A lost key that the log writes again counts twice for its quota, which may then refuse a write of any other key.
func TestReportNamesWritesThatAQuotaMayHaveRefused(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		m := found(t, c, 1, true)
		m.fill(20_000)
		m.put(5, 20_000)
		_, err := space.QuotaClient{Admin: m.Admin()}.SetQuota(t.Context(), "key-", space.Limits{Keys: new(int64(len(m.written) + 1))})
		m.must(err)
		m.Stop()
		m.must(m.Start())
		c.WaitReady(m.Host)
		damaged, written := m.oldestKey(), map[string]write{}
		for _, key := range []string{damaged, "key-new", "other"} {
			resp, err := pb.NewKVClient(m.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte(key), Value: []byte("new")})
			m.must(err)
			written[key] = write{[]byte("new"), resp.Header.Revision}
		}
		m.Kill()
		m.harmValue(damaged, blobFiles)
		m.must(m.Disk().RemoveAll(path.Join(servertest.DataDir, "snapshot")))
		maps.Copy(m.written, written)
		if r := m.save("a value", snapshot.SalvageOptions{}); !strings.Contains(strings.Join(r.Missing(), "; "), "with a quota") {
			t.Errorf("missing: %q", r.Missing())
		}
	})
}

// The manifest says which keys a missing table had, and the tables say which values a missing blob file had.
func TestDeletedFileCostsOnlyItsKeys(t *testing.T) {
	depth.NoRace(t)
	for size, files := range map[int]string{1000: tables, 2000: blobFiles} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			m := found(t, c, 1, true)
			m.fill(size)
			m.Stop()
			for _, file := range slices.Concat(m.files(files), m.files("snapshot/*/data/db/"+path.Base(files))) {
				if b, _ := m.Disk().ReadFile(file); bytes.Contains(b, m.written[m.oldestKey()].value[8:40]) {
					m.harm(file, "delete")
				}
			}
			started, r := m.check(files)
			if started || len(r.Store.Keys) == 0 || slices.ContainsFunc(r.Store.Ranges, func(k engine.KeyRange) bool { return k.First == nil }) {
				t.Errorf("started: %t, damage: %q, missing: %q", started, r.Damage, r.Missing())
			}
		})
	}
}

// Only the manifest says which blob files a table refers to. Without it, no value may be taken from a wrong file.
func TestLostManifestCostsTheValuesInBlobFiles(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		m := found(t, c, 1, true)
		m.fill(2000)
		m.Stop()
		for _, file := range slices.Concat(m.files("machine/*/MANIFEST-*"), m.files("snapshot/*/data/db/MANIFEST-*")) {
			m.harm(file, "delete")
		}
		started, r := m.check("the manifests")
		if started || !slices.ContainsFunc(r.Store.Keys, func(k engine.LostKey) bool { return string(k.Key) == m.oldestKey() }) {
			t.Errorf("started: %t, missing: %q", started, r.Missing())
		}
	})
}

func TestLastSurvivorIsReformedDespiteDamage(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		m := found(t, c, 3, true)
		m.fill(1000)
		for _, h := range slices.Backward(c.Running()) {
			if h != m.Host {
				h.Kill()
			}
		}
		m.Stop()
		image := m.Disk().Kill()
		for _, patterns := range []string{
			"log/*.log", "identity", "state", "identity state", "snapshot/*/MANIFEST", "snapshot/*/MANIFEST*", "state log/*.log",
		} {
			for _, how := range []string{"flip", "delete"} {
				m.ReplaceDisk(image.Kill())
				for pattern := range strings.FieldsSeq(patterns) {
					for _, file := range m.files(pattern) {
						m.harm(file, how)
					}
				}
				what := how + " " + patterns
				for again := range 2 {
					out, err := recovery.ForceNew(servertest.DataDir, recovery.Options{FS: m.Disk()})
					if err != nil || len(out.Lost) != 2 || out.Before != (again == 1) {
						t.Fatalf("%s: %+v, %v", what, out, err)
					}
				}
				if started, _ := m.check(what); !started {
					t.Errorf("%s: the member doesn't start", what)
				}
			}
		}
	})
}

// After force-new the operator gives up the other members, so it must not accept a member that can't start.
func TestMemberThatCannotStartIsUnfit(t *testing.T) {
	for _, c := range []struct {
		name    string
		crashed bool // so the store lacks the entries
		files   string
		unfit   bool
	}{
		{"an entry that only the log has", true, "log/*.log", true},
		{"an entry that the store has", false, "log/*.log", false},
		{"the log and the store", false, "log/*.log " + tables, true},
		{"only the store", false, tables, false},
	} {
		servertest.Run(t, func(t *testing.T, cluster *servertest.Cluster) {
			m := found(t, cluster, 2, false)
			m.put(10, 100)
			for _, h := range cluster.Running() {
				if c.crashed || h != m.Host {
					h.Kill()
				}
			}
			m.Stop()
			for pattern := range strings.FieldsSeq(c.files) {
				m.harmValue(m.oldestKey(), pattern)
			}
			opt := recovery.Options{FS: m.Disk()}
			report, err := recovery.Inspect(servertest.DataDir, opt)
			m.must(err)
			unfit, err := snapshot.MarkUnfit(m.Context(), &report)
			if err != nil || unfit != c.unfit || unfit != strings.Contains(report.Unfit, "muster snapshot save") {
				t.Errorf("%s: unfit: %t, %q, error: %v", c.name, unfit, report.Unfit, err)
			}
			_, err = recovery.ForceNew(servertest.DataDir, opt)
			m.must(err)
			if started, _ := m.check(c.name); started == c.unfit {
				t.Errorf("%s: started: %t", c.name, started)
			}
		})
	}
}

// Damage at the end of the log looks like a write that a crash has interrupted. force-new goes on without that
// record, and both commands must say so.
func TestForceNewReportsADamagedEndOfTheLog(t *testing.T) {
	servertest.Run(t, func(t *testing.T, cluster *servertest.Cluster) {
		m := found(t, cluster, 2, false)
		m.put(10, 100)
		m.Host = cluster.Leader()
		cluster.Followers()[0].Kill() // so that no record about a commit follows the put
		last := write{value: bytes.Repeat([]byte("last"), 20)}
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		_, _ = pb.NewKVClient(m.Conn()).Put(ctx, &pb.PutRequest{Key: []byte("last"), Value: last.value}) // it times out
		m.Kill()
		m.written["last"] = last
		m.harmValue("last", "log/*.log")
		delete(m.written, "last")

		opt := recovery.Options{FS: m.Disk()}
		report, err := recovery.Inspect(servertest.DataDir, opt)
		m.must(err)
		if unfit, err := snapshot.MarkUnfit(m.Context(), &report); err != nil || unfit || !report.LogInDoubt {
			t.Errorf("inspection: %+v, error: %v", report, err)
		}
		if out, err := recovery.ForceNew(servertest.DataDir, opt); err != nil || !out.LostEnd {
			t.Errorf("force-new: %+v, error: %v", out, err)
		}
		if started, _ := m.check("after force-new"); !started {
			t.Error("the member doesn't start")
		}
	})
}

// Members that keep their votes and their entries need no quorum for the repair.
func TestOldEntryIsDamagedOnAllMembers(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		m := found(t, c, 3, false)
		m.put(10, 100)
		hosts := c.Running()
		for _, m.Host = range hosts {
			m.Stop()
			m.harmValue(m.oldestKey(), "log/*.log")
		}
		for _, h := range hosts {
			m.must(h.Start())
		}
		for _, h := range hosts {
			if lacking := m.lacking(h); len(lacking) > 0 {
				t.Errorf("%s lacks %d writes", h.Name, len(lacking))
			}
		}
	})
}

// A cluster that is restored without its users gives all keys to every client that it admits.
func TestLostUsersAreSavedOnlyOnRequest(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		m := found(t, c, 1, true)
		m.fill(1000)
		m.Stop()
		for _, file := range slices.Concat(m.files(tables), m.files("snapshot/*/data/db/*.sst")) {
			if b, _ := m.Disk().ReadFile(file); bytes.Contains(b, []byte("reader")) {
				m.harm(file, "delete")
			}
		}
		before := m.Disk().String()
		_, saveErr := snapshot.Salvage(m.Context(), servertest.DataDir, savedFile, snapshot.SalvageOptions{})
		_, restoreErr := restore.Run(m.Context(), restore.Member{Dir: servertest.DataDir}, servertest.DataDir, restore.Options{Name: m.Name})
		for _, err := range []error{saveErr, restoreErr} {
			if !errors.Is(err, muster.ErrData) || !strings.Contains(err.Error(), "--allow-doubtful") {
				t.Errorf("got %v, want a refusal that names the flag", err)
			}
		}
		if _, err := m.Disk().Stat(savedFile); err == nil || strings.Contains(m.Disk().String(), "replaced-") {
			t.Fatalf("the disk has changed from\n%s\nto\n%s", before, m.Disk())
		}
		if r := m.save("the users", snapshot.SalvageOptions{}); !r.Store.Users {
			t.Errorf("missing: %q", r.Missing())
		}
	})
}
