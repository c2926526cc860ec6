package migration

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/storage/fsys"
)

var ours = cluster.ClusterID{1}

func TestOnlyItsKeyDecryptsCredentials(t *testing.T) {
	k := newSecretKey(ours, 1)
	want := migrationstate.Credentials{CA: "ca", Cert: "cert", Key: "key", Insecure: true, User: "u", Password: "p"}
	stored, err := k.encrypt(want)
	must(t, err)
	if stored.HasSecrets() || !stored.Authenticates() {
		t.Errorf("stored as %+v", stored)
	}
	if got, err := k.decrypt(stored); err != nil || got != want {
		t.Errorf("decrypted as %+v, %v", got, err)
	}
	for _, other := range []secretKey{newSecretKey(ours, 1), {}} {
		if _, err := other.decrypt(stored); err == nil {
			t.Errorf("the key %x decrypts too", other.Bytes)
		}
	}
}

// A key arrives before the step that uses it, and that step may lose against another one.
func TestKeyStaysWhileARecordMayReferToIt(t *testing.T) {
	dir := t.TempDir()
	f := &keyFile{fs: fsys.OS, path: filepath.Join(dir, keyFileName)}
	keys := []secretKey{newSecretKey(ours, 1), newSecretKey(ours, 3), newSecretKey(ours, 3), newSecretKey(cluster.ClusterID{2}, 9)}
	for _, k := range keys {
		must(t, f.add(k))
	}
	for _, c := range []struct {
		seq  uint64
		id   string
		want [4]bool
	}{
		{0, "", [4]bool{true, true, true}},
		{2, keys[0].id(), [4]bool{true, true, true}},
		{3, keys[2].id(), [4]bool{false, false, true}},
		{4, keys[2].id(), [4]bool{false, false, true}},
		{5, "", [4]bool{}},
	} {
		r := &migrationstate.Record{Seq: c.seq}
		r.Source.KeyID = c.id
		must(t, f.prune(ours, r))
		for i, k := range keys {
			if _, got := f.find(k.id()); got != c.want[i] {
				t.Errorf("at step %d, key %d is kept: %v", c.seq, i, got)
			}
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestDamagedKeyFileIsReplaced(t *testing.T) {
	f, k := &keyFile{fs: fsys.OS, path: filepath.Join(t.TempDir(), keyFileName)}, newSecretKey(ours, 1)
	for _, content := range []string{"", `[{"seq":1,"ke`, `[{"seq":1,"key":"AAAA"}]`} {
		must(t, os.WriteFile(f.path, []byte(content), 0o600))
		must(t, os.WriteFile(f.path+".tmp", []byte(content), 0o600))
		if _, ok := f.find(k.id()); ok {
			t.Errorf("found a key in %q", content)
		}
		must(t, f.add(k))
		if _, ok := f.find(k.id()); !ok {
			t.Errorf("the key was not added to %q", content)
		}
	}
}
