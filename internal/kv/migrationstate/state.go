// Package migrationstate defines the replicated state of a migration from etcd, and the Raft
// commands (steps) that change this state. Package migration proposes the steps, and
// package kv applies them.
//
// Records and steps are stored as JSON: never rename a field. A member drops the fields
// that it does not know, so a new field needs a required feature of the cluster.
package migrationstate

import (
	"encoding/json"
	"errors"
	"math"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// Phase is the phase of a migration. It is empty if no migration was ever started.
type Phase string

// These are the phases of a migration. In the phase Following, muster continuously copies
// etcd's writes. A migration re-enters that phase if finishing fails, or if it is
// restarted after an abort.
const (
	Following Phase = "following"
	Finishing Phase = "finishing"
	Finished  Phase = "finished"
	Aborted   Phase = "aborted"
)

// Record is the replicated state of a migration from etcd.
type Record struct {
	Control
	Seq      uint64            `json:"seq"`      // number of changes of Control
	Last     etcdsnap.Position `json:"last"`     // of the last stored change, which may not be visible yet
	Copied   bool              `json:"copied"`   // the first snapshot is complete
	Compared int64             `json:"compared"` // revision at which etcd and muster had the same keys; 0: none
}

// ReadOnly reports whether the cluster refuses clients' writes because a migration was
// started and has not finished.
func (r *Record) ReadOnly() bool { return r.Phase != "" && r.Phase != Finished }

// Incomplete reports whether a migration has yet to copy its first snapshot of etcd.
// Until then, the cluster refuses reads as well as writes.
func (r *Record) Incomplete() bool { return r.ReadOnly() && !r.Copied }

// Control holds the phase and the settings of a migration, which tell the leader what to
// do. The rest of a [Record] tracks progress.
type Control struct {
	Phase   Phase   `json:"phase"`
	Source  Cluster `json:"source"`
	Switch  Switch  `json:"switch"`            // options of the phase Finishing
	Stopped bool    `json:"stopped,omitempty"` // the migration may have stopped the writes of the source
	Failure string  `json:"failure,omitempty"` // why the last attempt to finish failed; see also Difference

	// The following fields may be set only once the cluster has enabled the feature "migration" on all members.

	// Deadline is a Unix time in milliseconds. In the Finishing phase, it is when the attempt to finish times out. In
	// the Finished phase, it is when the leader stops checking etcd, or 0 if the checks are over.
	Deadline int64   `json:"deadline,omitempty"`
	Alarmed  bool    `json:"alarmed,omitempty"`  // this attempt to finish has begun to raise etcd's alarm
	Final    Summary `json:"final,omitzero"`     // of both sides at the switch
	Returned int64   `json:"returned,omitempty"` // revision at which the data was moved back to etcd
}

// Difference describes the mismatch between etcd's and muster's data, or returns "" if none was found. A mismatch
// permanently aborts an unfinished migration.
func (c Control) Difference() string {
	if c.Phase == Aborted || c.Phase == Finished {
		return c.Failure
	}
	return ""
}

// Summary is a cheap description of a cluster's data that changes when the data does.
type Summary struct {
	Revision int64  `json:"revision"`
	Users    Users  `json:"users"`
	Leases   uint64 `json:"leases"` // a hash of their IDs
}

// Users identifies a version of a cluster's users and roles.
type Users struct {
	Enabled  bool   `json:"enabled"`
	Revision uint64 `json:"revision"` // 0: not known
}

// Cluster says how to connect to a cluster that speaks the etcd API.
type Cluster struct {
	Endpoints []string `json:"endpoints"`    // host:port, or https://host:port
	ID        uint64   `json:"id,omitempty"` // the cluster ID that responses must have; 0: any
	Credentials
}

// Credentials authenticate a connection to another cluster. Certificates and keys are
// stored by content and not by file name, so that every member can use them.
type Credentials struct {
	CA       string `json:"cacert,omitempty"` // PEM
	Cert     string `json:"cert,omitempty"`   // PEM
	Key      string `json:"key,omitempty"`    // PEM
	Insecure bool   `json:"insecure,omitempty"`
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`

	// If the credentials contain secrets, a [Record] stores only the following fields. They may be set only once the
	// cluster has enabled the feature "migration-encrypted-credentials" on all members.

	Encrypted string `json:"encrypted,omitempty"` // the other fields as JSON, in AES-GCM and base64
	KeyID     string `json:"key_id,omitempty"`    // names the key, which the members keep outside the log
}

// HasSecrets reports whether c has a password or a private key as plain text. A file of
// certificates may include a key.
func (c Credentials) HasSecrets() bool {
	return c.Password != "" || c.Key != "" || strings.Contains(c.CA+c.Cert, "PRIVATE KEY")
}

// Authenticates reports whether c has a user name, a client certificate, or encrypted fields that may hold either.
func (c Credentials) Authenticates() bool { return c.User != "" || c.Cert != "" || c.Encrypted != "" }

// Switch holds the options for the cutover from etcd to muster that ends a migration.
type Switch struct {
	StopWrites bool          `json:"stop_writes"`    // stop the source's writes, instead of waiting for their end
	Quiet      time.Duration `json:"quiet_ns"`       // writes have ended if there was none for this long
	LeaseGrace time.Duration `json:"lease_grace_ns"` // minimum time that each lease has left after the switch
	Timeout    time.Duration `json:"timeout_ns"`
}

// Step is one command of a migration. Fields with their zero value change nothing.
//
// A step is refused unless Step.Seq equals Record.Seq. If the step sets Changes or
// Revision, Step.After must also equal Record.Last. This makes stale and duplicate
// proposals harmless.
type Step struct {
	Seq     uint64   `json:"seq"`
	Control *Control `json:"control,omitempty"`

	After    etcdsnap.Position `json:"after"`
	Changes  []etcdsnap.Change `json:"-"`
	Revision int64             `json:"revision,omitempty"` // makes the changes up to this revision visible

	Compacted int64            `json:"compacted,omitempty"`
	Leases    []etcdsnap.Lease `json:"leases,omitempty"`
	Revoked   []int64          `json:"revoked,omitempty"` // leases to remove; Changes delete their keys
	Auth      *etcdsnap.Auth   `json:"auth,omitempty"`
	Compared  *int64           `json:"compared,omitempty"`
	Alarmed   bool             `json:"alarmed,omitempty"` // sets Control.Alarmed without a change of Seq
}

// Append appends the encoded migration step to dst: its JSON, and then the sub-revision and the KeyValue of each
// change. Numbers and lengths are uvarints.
func (s *Step) Append(dst []byte) ([]byte, error) {
	header, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	dst = protowire.AppendBytes(dst, header)
	for _, c := range s.Changes {
		dst = protowire.AppendVarint(protowire.AppendVarint(dst, uint64(c.Sub)), uint64(proto.Size(c.KeyValue)))
		if dst, err = (proto.MarshalOptions{UseCachedSize: true}).MarshalAppend(dst, c.KeyValue); err != nil {
			return nil, err
		}
	}
	return dst, nil
}

var errInvalid = errors.New("invalid step of a migration")

// DecodeAuth returns the users and roles of an encoded migration [Step], without decoding its key changes. It returns
// nil if Step.Auth is not set, or if the JSON is invalid.
func DecodeAuth(b []byte) *etcdsnap.Auth {
	var s Step
	if header, _ := protowire.ConsumeBytes(b); json.Unmarshal(header, &s) != nil {
		return nil
	}
	return s.Auth
}

// Decode decodes a migration step. It returns an error unless the changes are valid and in order.
func Decode(b []byte) (*Step, error) {
	s := &Step{}
	header, n := protowire.ConsumeBytes(b)
	if n < 0 || json.Unmarshal(header, s) != nil {
		return nil, errInvalid
	}
	for b, last := b[n:], s.After; len(b) > 0; {
		sub, n := protowire.ConsumeVarint(b)
		encoded, m := protowire.ConsumeBytes(b[max(n, 0):])
		c := etcdsnap.Change{KeyValue: &mvccpb.KeyValue{}, Sub: uint32(sub)}
		if n < 0 || m < 0 || sub >= math.MaxUint32 || proto.Unmarshal(encoded, c.KeyValue) != nil ||
			!c.Valid() || !last.Less(c.Position()) {
			return nil, errInvalid
		}
		s.Changes, b, last = append(s.Changes, c), b[n+m:], c.Position()
	}
	return s, nil
}
