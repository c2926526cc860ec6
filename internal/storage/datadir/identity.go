package datadir

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
)

// Identity identifies the node that a data directory belongs to.
type Identity struct {
	Incarnation cluster.Incarnation `json:"incarnation"`
	Name        string              `json:"name"`  // of the member; "" until Open is called with a name
	Epoch       uint64              `json:"epoch"` // number of times that the directory was opened

	// Boots holds a random ID for each of the node's most recent starts, newest first. If a
	// disk is copied, the copy and the original get different IDs from then on.
	Boots []string `json:"boots,omitempty"`
}

// keptBoots is the maximum length of Identity.Boots.
const keptBoots = 16

// identityRecord is the content of the identity file.
type identityRecord struct {
	Identity
	Created string `json:"created"` // RFC 3339, UTC
}

// newIdentityRecord returns the content of an identity file that is created now.
func newIdentityRecord(id Identity) identityRecord {
	return identityRecord{id, time.Now().UTC().Format(time.RFC3339)}
}

// addBoot records a start of the node: it increments the start counter r.Epoch, and adds
// a new random ID to r.Boots. At the first start, it also draws r.Incarnation.
func (r *identityRecord) addBoot(random io.Reader) error {
	// The ID is random, not derived from the name or the address. A wiped disk must not get its old ID back, because
	// it has forgotten its votes.
	for r.Incarnation.IsZero() {
		if _, err := io.ReadFull(random, r.Incarnation[:]); err != nil {
			return fmt.Errorf("generate the node's identity: %w", err)
		}
	}
	var boot [8]byte
	if _, err := io.ReadFull(random, boot[:]); err != nil {
		return fmt.Errorf("generate the ID of this start: %w", err)
	}
	r.Epoch++
	r.Boots = append([]string{hex.EncodeToString(boot[:])}, r.Boots[:min(len(r.Boots), keptBoots-1)]...)
	return nil
}

// load reads the identity file. It returns an error if the stored node name conflicts with opt.
func load(fs fsys.FS, path string, opt Options) (identityRecord, error) {
	file := filepath.Join(path, identityFile)
	b, err := readAll(fs, file)
	if err != nil {
		return identityRecord{}, fmt.Errorf("read identity: %w", err)
	}
	var r identityRecord
	if err := decode(file, b, &r); err != nil {
		return identityRecord{}, err
	}
	if r.Incarnation.IsZero() || r.Epoch == 0 || r.Epoch == math.MaxUint64 {
		return identityRecord{}, damaged(file, "the ID of the directory or its count of starts is invalid")
	}
	if opt.Name != "" && r.Name != "" && r.Name != opt.Name && !opt.AnyName {
		return identityRecord{}, wording.Errorf("%s is the %w: it belongs to %q (member %s), not to %q; "+
			"to go on with this member and its data, as after a change of the host's name, set {--name} %s; "+
			"to add another member, give it an empty directory and {--join-only}",
			path, ErrOtherNode, r.Name, r.Incarnation.NodeID(), opt.Name, wording.ShellQuote(r.Name))
	}
	r.Name = cmp.Or(r.Name, opt.Name)
	return r, nil
}

// Rename durably stores a new node name in the identity file. [Dir.Identity] still returns the old name.
func (d *Dir) Rename(name string) error {
	r, err := load(d.fs, d.path, Options{})
	if err != nil {
		return err
	}
	r.Name = name
	return r.store(d.fs, d.path)
}

// store writes the identity file, which is durable on return.
func (r identityRecord) store(fs fsys.FS, path string) error {
	b, err := encode(r)
	if err != nil {
		return fmt.Errorf("encode identity: %w", err)
	}
	if err := replace(fs, nil, path, identityFile, b); err != nil {
		return fmt.Errorf("store identity: %w", err)
	}
	return nil
}
