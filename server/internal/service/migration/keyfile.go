package migration

import (
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// secretKey is a random AES-256 key that encrypts one set of credentials. It is stored and sent to other members as
// JSON, so its JSON field names must never change.
type secretKey struct {
	Cluster cluster.ClusterID `json:"cluster"`
	Seq     uint64            `json:"seq"` // the Record.Seq after the step that stores the credentials
	Bytes   []byte            `json:"key"`
}

func newSecretKey(id cluster.ClusterID, seq uint64) secretKey {
	k := secretKey{Cluster: id, Seq: seq, Bytes: make([]byte, 32)}
	_, _ = rand.Read(k.Bytes) // it never fails
	return k
}

// id returns the key's ID, a hash of its bytes. A corrupted key therefore gets a different ID, and lookups never return
// it.
func (k secretKey) id() string {
	sum := sha256.Sum256(k.Bytes)
	return hex.EncodeToString(sum[:16])
}

func (k secretKey) aead() (cipher.AEAD, error) {
	block, err := aes.NewCipher(k.Bytes)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// encrypt returns c in its encrypted form.
func (k secretKey) encrypt(c migrationstate.Credentials) (migrationstate.Credentials, error) {
	aead, keyErr := k.aead()
	plain, jsonErr := json.Marshal(c)
	if err := cmp.Or(keyErr, jsonErr); err != nil {
		return migrationstate.Credentials{}, err
	}
	return migrationstate.Credentials{Encrypted: base64.StdEncoding.EncodeToString(aead.Seal(nil, nil, plain, nil)), KeyID: k.id()}, nil
}

// decrypt reverses encrypt.
func (k secretKey) decrypt(c migrationstate.Credentials) (plain migrationstate.Credentials, err error) {
	aead, keyErr := k.aead()
	b, base64Err := base64.StdEncoding.DecodeString(c.Encrypted)
	if err = cmp.Or(keyErr, base64Err); err == nil {
		b, err = aead.Open(nil, nil, b, nil)
	}
	if err == nil {
		err = json.Unmarshal(b, &plain)
	}
	return plain, err
}

// keyFileName is the name of the [keyFile] in the data directory. Snapshots and backups don't
// include the file.
const keyFileName = "migration-keys"

// keyFile holds the encryption keys of this member. There is more than one only while new credentials are about to
// replace the current ones. Its methods may be called concurrently.
type keyFile struct {
	fs   fsys.FS
	path string

	mu      sync.Mutex // held during a change
	removed bool       // the file is known not to exist
}

// read returns all encryption keys. A file that can't be read counts as empty, because the other members have copies.
func (f *keyFile) read() (keys []secretKey) {
	b, err := fsys.ReadFile(f.fs, f.path)
	if err != nil || json.Unmarshal(b, &keys) != nil {
		return nil
	}
	return keys
}

// find returns the encryption key with the given ID.
func (f *keyFile) find(id string) (secretKey, bool) {
	for _, k := range f.read() {
		if k.id() == id {
			return k, true
		}
	}
	return secretKey{}, false
}

// add stores k. It is durable on return.
func (f *keyFile) add(k secretKey) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	others := slices.DeleteFunc(f.read(), func(old secretKey) bool { return old.id() == k.id() })
	return f.write(append(others, k))
}

// prune deletes obsolete encryption keys. It keeps the key that the migration record r currently uses.
//
// It also keeps this cluster's keys with Seq > r.Seq, because members receive a new key before r refers to it. An
// unused older key is safe to delete: an update that switched to it would be refused as stale. Keys from another
// cluster are leftovers from restoring a member into its old directory.
func (f *keyFile) prune(id cluster.ClusterID, r *migrationstate.Record) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.removed {
		return nil
	}
	all := f.read()
	kept := slices.DeleteFunc(slices.Clone(all), func(k secretKey) bool {
		return k.id() != r.Source.KeyID && (k.Seq <= r.Seq || k.Cluster != id)
	})
	if len(kept) > 0 && len(kept) == len(all) {
		return nil
	}
	return f.write(kept)
}

// clear deletes all encryption keys.
func (f *keyFile) clear() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.write(nil)
}

// write replaces the file atomically, or removes it if there are no keys.
func (f *keyFile) write(keys []secretKey) (err error) {
	defer func() { f.removed = err == nil && len(keys) == 0 }()
	temporary := f.path + ".tmp"
	if err := f.fs.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(keys) > 0 {
		return fsys.ReplaceFile(f.fs, f.path, temporary, func(file fsys.File) error {
			return json.NewEncoder(file).Encode(keys)
		})
	}
	if err := f.fs.Remove(f.path); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return fsys.SyncDir(f.fs, filepath.Dir(f.path))
}
