package snapshot

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// A snapshot's manifest is invalid if it exceeds one of these limits.
const (
	maxFiles    = 1 << 16
	maxPath     = 512     // bytes
	maxTotal    = 1 << 50 // bytes in all files together
	maxManifest = wire.MaxControl - 1024
)

// File describes one file of a snapshot.
type File struct {
	Path   string `json:"path"`   // relative, with slashes
	Size   int64  `json:"size"`   // in bytes
	CRC32C uint32 `json:"crc32c"` // of the whole file

	// Modified is the file's local modification time, in nanoseconds. It is not sent to other members.
	Modified int64 `json:"modified_ns,omitempty"`
}

// Meta describes the state in a snapshot.
type Meta struct {
	Index      uint64 // of the last applied entry; never 0
	Term       uint64 // of that entry
	ConfState  *raftpb.ConfState
	Membership replicated.Membership // as of Index
}

// metaJSON is the stored form of Meta. It does not depend on a protobuf library.
type metaJSON struct {
	Index      uint64                `json:"index"`
	Term       uint64                `json:"term"`
	ConfState  *confStateJSON        `json:"conf_state"`
	Membership replicated.Membership `json:"membership"`
}

type confStateJSON struct {
	Voters         []cluster.NodeID `json:"voters"`
	Learners       []cluster.NodeID `json:"learners,omitempty"`
	VotersOutgoing []cluster.NodeID `json:"voters_outgoing,omitempty"`
	LearnersNext   []cluster.NodeID `json:"learners_next,omitempty"`
	AutoLeave      bool             `json:"auto_leave,omitempty"`
}

// MarshalJSON implements [json.Marshaler].
func (m Meta) MarshalJSON() ([]byte, error) {
	out := metaJSON{Index: m.Index, Term: m.Term, Membership: m.Membership}
	if cs := m.ConfState; cs != nil {
		out.ConfState = &confStateJSON{
			Voters:         convert[cluster.NodeID](cs.GetVoters()),
			Learners:       convert[cluster.NodeID](cs.GetLearners()),
			VotersOutgoing: convert[cluster.NodeID](cs.GetVotersOutgoing()),
			LearnersNext:   convert[cluster.NodeID](cs.GetLearnersNext()),
			AutoLeave:      cs.GetAutoLeave(),
		}
	}
	return json.Marshal(out)
}

// UnmarshalJSON implements [json.Unmarshaler].
func (m *Meta) UnmarshalJSON(b []byte) error {
	var in metaJSON
	if err := json.Unmarshal(b, &in); err != nil {
		return err
	}
	*m = Meta{Index: in.Index, Term: in.Term, Membership: in.Membership}
	if cs := in.ConfState; cs != nil {
		m.ConfState = &raftpb.ConfState{
			Voters:         convert[uint64](cs.Voters),
			Learners:       convert[uint64](cs.Learners),
			VotersOutgoing: convert[uint64](cs.VotersOutgoing),
			LearnersNext:   convert[uint64](cs.LearnersNext),
			AutoLeave:      &cs.AutoLeave,
		}
	}
	return nil
}

func convert[To, From ~uint64](in []From) (out []To) {
	for _, v := range in {
		out = append(out, To(v))
	}
	return out
}

// manifest describes a snapshot and lists its files. It is stored in the file MANIFEST,
// or in the file OFFER while the snapshot is being received.
type manifest struct {
	Version int    `json:"version"`
	Meta    Meta   `json:"meta"`
	Files   []File `json:"files,omitempty"` // sorted by path

	Note // only in a snapshot file
}

const manifestVersion = 1

// portable returns a copy of the manifest to send to another member, without the local
// modification times.
func (m manifest) portable() manifest {
	m.Files = slices.Clone(m.Files)
	for i := range m.Files {
		m.Files[i].Modified = 0
	}
	return m
}

func totalSize(files []File) (n int64) {
	for _, f := range files {
		n += f.Size
	}
	return n
}

// check returns ErrInvalid if the manifest is malformed or exceeds a limit.
func (m *manifest) check() error {
	switch {
	case m.Version != manifestVersion:
		return fmt.Errorf("%w: the manifest has version %d, but this release reads version %d", ErrInvalid, m.Version, manifestVersion)
	case m.Meta.Index == 0:
		return fmt.Errorf("%w: index 0", ErrInvalid)
	case m.Meta.ConfState == nil:
		return fmt.Errorf("%w: no configuration", ErrInvalid)
	case len(m.Files) > maxFiles:
		return fmt.Errorf("%w: %d files, more than %d", ErrInvalid, len(m.Files), maxFiles)
	}
	var total int64
	isFile := make(map[string]bool, len(m.Files))
	for i, f := range m.Files {
		// The manifest may come from a peer or a backup. A path with ".." could overwrite the node's own files.
		if err := checkPath(f.Path); err != nil {
			return err
		}
		if i > 0 && m.Files[i-1].Path >= f.Path {
			return fmt.Errorf("%w: file %q is out of order or listed twice", ErrInvalid, f.Path)
		}
		if f.Size < 0 || f.Size > maxTotal-total {
			return fmt.Errorf("%w: the manifest lists an invalid file %q of %d bytes", ErrInvalid, f.Path, f.Size)
		}
		total += f.Size
		isFile[f.Path] = true
	}
	for _, f := range m.Files {
		for dir := path.Dir(f.Path); dir != "."; dir = path.Dir(dir) {
			if isFile[dir] {
				return fmt.Errorf("%w: %q is a file and a directory", ErrInvalid, dir)
			}
		}
	}
	return nil
}

// checkPath returns ErrInvalid unless p is a path below the current directory on
// every operating system.
func checkPath(p string) error {
	forbidden := func(r rune) bool { return r < ' ' || r == 0x7f || r == '\uFFFD' || r == '\\' || r == ':' }
	if p == "" || len(p) > maxPath || p[0] == '/' || path.Clean(p) != p || p == "." ||
		strings.ContainsFunc(p, forbidden) || !filepath.IsLocal(filepath.FromSlash(p)) {
		return fmt.Errorf("%w: file name %.80q", ErrInvalid, p)
	}
	return nil
}

// A manifest file:
//
//	magic "MUSTSNP1" | length uint32 LE | crc32c uint32 LE | JSON
//
// The length and the checksum are those of the JSON.
const (
	manifestMagic = "MUSTSNP1"
	manifestHead  = len(manifestMagic) + 8
)

func (m manifest) encode() ([]byte, error) {
	body, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode manifest: %w", err)
	}
	if len(body) > maxManifest {
		return nil, fmt.Errorf("%w: a manifest of %d bytes, more than %d: too many files", ErrInvalid, len(body), maxManifest)
	}
	out := make([]byte, 0, manifestHead+len(body))
	out = append(out, manifestMagic...)
	out = binary.LittleEndian.AppendUint32(out, uint32(len(body)))
	out = binary.LittleEndian.AppendUint32(out, crc32.Checksum(body, castagnoli))
	return append(out, body...), nil
}

func decodeManifest(b []byte) (manifest, error) {
	var m manifest
	if len(b) < manifestHead || string(b[:len(manifestMagic)]) != manifestMagic {
		return m, fmt.Errorf("%w: bytes 0 to %d: not a manifest", ErrDamaged, min(len(b), manifestHead))
	}
	head, body := b[len(manifestMagic):manifestHead], b[manifestHead:]
	if n := binary.LittleEndian.Uint32(head); uint64(n) != uint64(len(body)) {
		return m, fmt.Errorf("%w: bytes %d to %d: a manifest of %d bytes, want %d", ErrDamaged, len(manifestMagic), len(b), len(body), n)
	}
	if crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(head[4:]) {
		return m, fmt.Errorf("%w: bytes %d to %d: the manifest's checksum does not match", ErrDamaged, len(manifestMagic), len(b))
	}
	if err := json.Unmarshal(body, &m); err != nil {
		return m, fmt.Errorf("%w: manifest: %w", ErrInvalid, err)
	}
	return m, m.check()
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)
