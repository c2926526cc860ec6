package process

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Each directory in releasedData has what a release has written. Its README says
// how they are made.
const releasedData = "testdata/released"

var makeReleased = flag.Bool("make-released", false, "write the files of the last release to "+releasedData)

// rootUser may read everything in the stores of releasedData.
const rootUser, rootPassword = "root", "secret"

// Today's build opens a data directory of each release, and reads the same from
// it as the release did: keys of now and of the past, leases, users and roles.
// One of the directories was re-formed by the release, and not started since.
func TestReleasedDataDirectory(t *testing.T) {
	t.Parallel()
	for _, release := range releases() {
		for _, archive := range []string{"n1.tar.gz", "reformed.tar.gz"} {
			m := newMember(t, "n1")
			unpack(t, filepath.Join(release, archive), m.Dir)
			m.start()
			sameContent(t, m, release)
		}
	}
}

// A node that a release had removed from its cluster doesn't start again.
func TestReleasedDirectoryOfRemovedMember(t *testing.T) {
	t.Parallel()
	for _, release := range releases() {
		m := newMember(t, "n2")
		unpack(t, filepath.Join(release, "n2.tar.gz"), m.Dir)
		m.start()
		if code := m.exit(); code != exitRemoved {
			t.Errorf("exit code %d, want %d", code, exitRemoved)
		}
	}
}

// Today's build restores the snapshot files of each release.
func TestReleasedSnapshotFile(t *testing.T) {
	t.Parallel()
	for _, release := range releases() {
		m := newMember(t, "n1")
		if out, code := muster(t, "restore", filepath.Join(release, "store.snapshot"), keepRevisions, "--data-dir", m.Dir, "--name", m.Name); code != 0 {
			t.Fatalf("exit code %d: %s", code, out)
		}
		m.start()
		sameContent(t, m, release)
	}
}

// Today's build restores a release's native snapshot file with blob files, and converts it to etcd's format.
func TestReleasedNativeSnapshotFile(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "native.snapshot") {
		today, native := testproc.Muster(t), filepath.Join(release, "native.snapshot")
		converted := filepath.Join(t.TempDir(), "converted")
		runProgram(t, today, "snapshot", "convert", native, converted)
		sameContent(t, restoreWith(t, today, converted, keepRevisions), release)
		m := restoreWith(t, today, native, keepRevisions)
		sameContent(t, m, release)
		m.expectBlobFiles(true)
	}
}

// Today's build starts from the snapshot that a release's etcdutl has left in the subdirectory member.
func TestReleasedStagedRestore(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "etcdutl.tar.gz") {
		m := newMember(t, "n1")
		m.Dir = unpacked(t, release, "etcdutl.tar.gz")
		m.startWithEtcdFlags()
		sameContent(t, m, release)
	}
}

// makeStagedRestore writes what TestReleasedStagedRestore reads. It needs store.snapshot in out.
func makeStagedRestore(t *testing.T, program, out string) {
	t.Helper()
	etcdutl, dir := filepath.Join(t.TempDir(), "etcdutl"), filepath.Join(t.TempDir(), "data")
	if err := os.Symlink(program, etcdutl); err != nil {
		t.Fatal(err)
	}
	runProgram(t, etcdutl, "snapshot", "restore", filepath.Join(out, "store.snapshot"), "--data-dir", dir)
	pack(t, dir, filepath.Join(out, "etcdutl.tar.gz"))
}

// compressible is long enough for store format 2 to compress its command.
var compressible = strings.Repeat("compressible ", 200)

// Today's build applies a compressed command in the log of a release.
func TestReleasedCompressedCommand(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "compressed.tar.gz") {
		m := newMember(t, "n1")
		m.Dir = unpacked(t, release, "compressed.tar.gz")
		m.start()
		if got := get(t, dial(t, m), "key"); got != compressible {
			t.Errorf("%s: the key has the value %q", release, got)
		}
	}
}

// makeCompressedLog writes what TestReleasedCompressedCommand reads.
func makeCompressedLog(t *testing.T, program, out string) {
	t.Helper()
	m := newMember(t, "n1", "--single", format2)
	m.Program = program
	m.start()
	m.awaitFormat2()
	m.Signal(syscall.SIGSTOP) // so that the store doesn't change while it is copied
	store, unflushed := filepath.Join(m.Dir, "machine"), filepath.Join(filepath.Dir(m.Dir), "machine")
	if err := os.CopyFS(unflushed, os.DirFS(store)); err != nil {
		t.Fatal(err)
	}
	m.Signal(syscall.SIGCONT)
	put(t, dial(t, m), "key", compressible)
	m.Kill()
	// Put the store back, as if the member had crashed before it flushed the value.
	if err := errors.Join(os.RemoveAll(store), os.Rename(unflushed, store)); err != nil {
		t.Fatal(err)
	}
	pack(t, m.Dir, filepath.Join(out, "compressed.tar.gz"))
}

// A program that embeds the library opens the data directory that the same
// program has written with a released library. (See testdata/released/library.)
func TestReleasedLibraryDirectory(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	program := filepath.Join(t.TempDir(), "library")
	if err := testproc.Build(t.Context(), ".", program, "./"+releasedData+"/library"); err != nil {
		t.Fatal(err)
	}
	for _, release := range releases() {
		dir := filepath.Join(t.TempDir(), "data")
		unpack(t, filepath.Join(release, "library.tar.gz"), dir)
		want, err := os.ReadFile(filepath.Join(release, "library.txt"))
		if err != nil {
			t.Fatal(err)
		}
		got, err := exec.CommandContext(t.Context(), program, dir, "0").Output()
		if err != nil || string(got) != string(want) {
			t.Errorf("%s: %q (%v), want %q", release, got, err, want)
		}
	}
}

// runWithReleasedLibrary runs a program in releasedData with the library of the last release, and
// returns its output.
func runWithReleasedLibrary(t *testing.T, program string, args ...string) []byte {
	t.Helper()
	source := releasedSource(t)
	if err := os.CopyFS(filepath.Join(source, "program"), os.DirFS(filepath.Join(releasedData, program))); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"run", "./program"}, args...)...)
	cmd.Dir, cmd.Stderr = source, t.Output()
	printed, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return printed
}

// makeLibraryDirectory writes what TestReleasedLibraryDirectory reads.
func makeLibraryDirectory(t *testing.T, out string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	printed := runWithReleasedLibrary(t, "library", dir, "150")
	if err := os.WriteFile(filepath.Join(out, "library.txt"), printed, 0o644); err != nil {
		t.Fatal(err)
	}
	pack(t, dir, filepath.Join(out, "library.tar.gz"))
}

// TestMakeReleased writes what the tests above read. It is skipped without the
// flag -make-released.
func TestMakeReleased(t *testing.T) {
	if !*makeReleased {
		t.Skip("only with -make-released")
	}
	program := testproc.LastRelease.Muster(t)
	ms := make([]*member, 3)
	for i := range ms {
		ms[i] = newMember(t, fmt.Sprint("n", i+1), "--snapshot-log-bytes", "65536", "--bcrypt-cost", "4", format2)
		ms[i].Program = program
		if i == 0 {
			ms[i].Flags = append(ms[i].Flags, "--single")
		} else {
			ms[i].Flags = append(ms[i].Flags, "--join-only", "--seeds", ms[0].Peer)
		}
		ms[i].start()
		ready(t, ms[i])
	}
	voters(t, ms[0], 3)
	ms[0].awaitFormat2()
	command := func(args ...string) {
		t.Helper()
		args = append(args, "--endpoint", ms[0].Client)
		if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
			t.Fatalf("muster %v: %v: %s", args, err, out)
		}
	}
	for _, m := range ms[1:] {
		command("remove", m.Name, "--below-floor")
		if code := m.exit(); code != exitRemoved {
			t.Fatalf("%s: exit code %d", m.Name, code)
		}
	}
	writeReleased(t, dial(t, ms[0]))
	out := filepath.Join(releasedData, string(testproc.LastRelease))
	if err := errors.Join(os.RemoveAll(out), os.MkdirAll(out, 0o755)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(out, "content.txt"), []byte(content(t, ms[0])), 0o644); err != nil {
		t.Fatal(err)
	}
	ms[0].Kill() // so that the next start applies a part of the log again
	ms[0].expectBlobFiles(true)
	pack(t, ms[0].Dir, filepath.Join(out, "n1.tar.gz"))
	pack(t, ms[1].Dir, filepath.Join(out, "n2.tar.gz"))
	if out, err := exec.CommandContext(t.Context(), program, "recover", "force-new", "--data-dir", ms[0].Dir, "--yes").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	pack(t, ms[0].Dir, filepath.Join(out, "reformed.tar.gz"))
	ms[0].start() // a save may take a snapshot, and the logs above must go on after theirs
	for name, format := range map[string]string{"store.snapshot": "etcd", "native.snapshot": "native"} {
		ms[0].command("snapshot", "save", filepath.Join(out, name), "--format", format, "--user", rootUser+":"+rootPassword)
	}
	makeLibraryDirectory(t, out)
	makeTypedFiles(t, out)
	makeTokenDirectory(t, program, out)
	makeBackupTarget(t, program, out)
	makeQuotaFiles(t, program, out)
	makeWitnessDirectories(t, program, out)
	makeTypedOutcomes(t, out)
	makeHashicorpFiles(t, out)
	makeCompressedLog(t, program, out)
	makeNewDirectories(t, program, out)
	makeRegionDirectories(t, program, out)
	makeTypedTags(t, out)
	makeFormat1Directory(t, program, out)
	makeStagedRestore(t, program, out)
}

// writeReleased writes every kind of data to a store, and enough of it to force a snapshot.
func writeReleased(t *testing.T, c *clientv3.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	put(t, c, "large", strings.Repeat("large ", 20_000)) // so that the log is compacted
	fill(t, c, "old", 50)
	must(c.Delete(ctx, "old", clientv3.WithPrefix()))
	for round := range 4 {
		for i := range 40 {
			put(t, c, fmt.Sprint("key", i), fmt.Sprint("value ", round, strings.Repeat(" and more", 100*(i%2))))
		}
	}
	r, err := c.Get(ctx, "key0")
	must(r, err)
	must(c.Compact(ctx, r.Kvs[0].ModRevision))
	put(t, c, "bytes", "\x00\xff\r\n")
	must(c.Delete(ctx, "key7"))
	must(c.Txn(ctx).If(clientv3.Compare(clientv3.Version("key7"), "=", 0)).
		Then(clientv3.OpPut("txn1", "x"), clientv3.OpPut("txn2", "x"), clientv3.OpDelete("key3")).Commit())
	for id := range clientv3.LeaseID(3) {
		must(c.Lease.Grant(ctx, 1_000_000_000)) // of a random ID, without keys
		l, err := c.Grant(ctx, 2_000_000_000+int64(id))
		must(l, err)
		must(c.Put(ctx, fmt.Sprint("leased", id), "x", clientv3.WithLease(l.ID)))
	}
	must(c.RoleAdd(ctx, "root"))
	must(c.RoleAdd(ctx, "reader"))
	must(c.RoleGrantPermission(ctx, "reader", "key", "kez", clientv3.PermissionType(clientv3.PermRead)))
	must(c.UserAdd(ctx, rootUser, rootPassword))
	must(c.UserGrantRole(ctx, rootUser, "root"))
	must(c.UserAdd(ctx, "alice", "wonder"))
	must(c.UserGrantRole(ctx, "alice", "reader"))
	must(c.AuthEnable(ctx))
}

// sameContent compares what the member holds with what the release held.
func sameContent(t *testing.T, m *member, release string) {
	t.Helper()
	want, err := os.ReadFile(filepath.Join(release, "content.txt"))
	if err != nil {
		t.Fatal(err)
	}
	if line, ok := firstDifference(strings.Split(content(t, m), "\n"), strings.Split(string(want), "\n")); ok {
		t.Fatalf("%s: %s", release, line)
	}
}

// firstDifference describes the first line that differs, if there is one.
func firstDifference(got, want []string) (string, bool) {
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			return fmt.Sprintf("line %d of %d (%d wanted):\n%.300q, want\n%.300q", i+1, len(got), len(want), got[min(i, len(got)-1)], want[min(i, len(want)-1)]), true
		}
	}
	return "", false
}

// content describes all that the member's store holds, a line for each thing.
func content(t *testing.T, m *member) string {
	t.Helper()
	var c *clientv3.Client
	eventually(t, m.Name+" serves "+rootUser, func() bool {
		var err error
		c, err = clientv3.New(clientv3.Config{Endpoints: []string{m.Client}, DialTimeout: time.Second, Username: rootUser, Password: rootPassword, Logger: zap.NewNop()})
		return err == nil
	})
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var out strings.Builder
	try := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	get(t, c, "any") // HashKV does not wait until the member has applied its log
	// The hash covers all keys since the last compaction, with their revisions.
	hash, err := c.HashKV(ctx, m.Client, 0)
	try(err)
	now, first := hash.HashRevision, hash.CompactRevision
	fmt.Fprintf(&out, "revision %d, compacted %d, hash %d\n", now, first, hash.Hash)
	for _, rev := range []int64{first + 1, now} {
		r, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(rev))
		try(err)
		fmt.Fprintf(&out, "at revision %d: %d keys\n", rev, r.Count)
		for _, kv := range r.Kvs {
			fmt.Fprintf(&out, "%q = %.40q (%d bytes), created %d, modified %d, version %d, lease %x\n", kv.Key, kv.Value, len(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
		}
	}
	for w := range c.Watch(clientv3.WithRequireLeader(ctx), "", clientv3.WithPrefix(), clientv3.WithRev(first+1), clientv3.WithPrevKV()) {
		try(w.Err())
		for _, e := range w.Events {
			fmt.Fprintf(&out, "%s %q at %d, before: version %d\n", e.Type, e.Kv.Key, e.Kv.ModRevision, e.PrevKv.GetVersion())
		}
		if w.Events[len(w.Events)-1].Kv.ModRevision == now {
			break
		}
	}
	leases, err := c.Leases(ctx)
	try(err)
	slices.SortFunc(leases.Leases, func(a, b clientv3.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
	for _, l := range leases.Leases {
		r, err := c.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		try(err)
		fmt.Fprintf(&out, "lease %x of %d s, keys %q\n", l.ID, r.GrantedTTL, r.Keys)
	}
	users, err := c.UserList(ctx)
	try(err)
	for _, u := range users.Users {
		r, err := c.UserGet(ctx, u)
		try(err)
		fmt.Fprintf(&out, "user %s, roles %q\n", u, r.Roles)
	}
	roles, err := c.RoleList(ctx)
	try(err)
	for _, role := range roles.Roles {
		r, err := c.RoleGet(ctx, role)
		try(err)
		for _, p := range r.Perm {
			fmt.Fprintf(&out, "role %s: %s from %q to %q\n", role, p.PermType, p.Key, p.RangeEnd)
		}
	}
	return out.String()
}

// releases returns the directories of releasedData, oldest first.
func releases() (dirs []string) {
	for _, release := range testproc.Releases {
		dirs = append(dirs, filepath.Join(releasedData, string(release)))
	}
	return dirs
}

// pack writes a directory to a compressed archive. It first deletes the files that only reserve disk space, in the
// directory and in the data directories directly below it: they are megabytes of random bytes.
func pack(t *testing.T, dir, file string) {
	t.Helper()
	own, _ := filepath.Glob(filepath.Join(dir, "reserve*", "*.ballast"))
	below, _ := filepath.Glob(filepath.Join(dir, "*", "reserve*", "*.ballast"))
	for _, ballast := range append(own, below...) {
		if err := os.Remove(ballast); err != nil {
			t.Fatal(err)
		}
	}
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewWriterLevel(f, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	w := tar.NewWriter(z)
	if err := errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), z.Close()); err != nil {
		t.Fatal(err)
	}
}

// unpack writes the content of an archive of pack to the new directory dir.
func unpack(t *testing.T, file, dir string) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.FileInfo().IsDir() {
			if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
				t.Fatal(err)
			}
			continue
		}
		b, err := io.ReadAll(r)
		if err == nil {
			err = os.WriteFile(path, b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
