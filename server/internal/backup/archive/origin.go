package archive

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"time"

	"github.com/musterhq/muster/server/internal/backup/target"
)

const (
	originName    = "origin.json"
	originVersion = 1
	// maxJSONBytes limits the size of an origin or an order that is read.
	maxJSONBytes = 4 << 20
)

// Origin says whose backups a series has, and which series it continues. It is a file in the folder of the series.
type Origin struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"` // name of the cluster
	Series  string `json:"series"`  // name of the folder when it was created
	// Ancestors has the series that this one replaces: the one that it was restored from, and that one's ancestors.
	// Each has the end that it had when it was replaced.
	Ancestors map[string]End `json:"ancestors,omitempty"`
	// Parent is the series whose data this one continues, and Cause says how. It is empty if the cluster began empty.
	Parent string    `json:"parent,omitempty"`
	Cause  Cause     `json:"cause,omitempty"`
	Began  time.Time `json:"began,omitzero"`
	Keep   string    `json:"keep,omitempty"` // the cluster's retention policy; see ParseKeep

	// Quiet is the longest time between two files while the cluster runs and has changes, and IdleQuiet while it has none.
	Quiet     time.Duration `json:"quiet_ns"`
	IdleQuiet time.Duration `json:"idle_quiet_ns"`
	// Separate is set if each member may write to a directory of its own, so that this folder has only some of the files.
	Separate bool `json:"separate,omitempty"`
	// Doubt says why the cluster's later writes are not backed up to this folder, or is empty. The next full backup
	// clears it.
	Doubt string `json:"doubt,omitempty"`
	// Unconfirmed is when an operator has last saved a backup at a member that no quorum confirmed to be current.
	// Any later file ends that doubt.
	Unconfirmed time.Time `json:"unconfirmed,omitzero"`
}

// doubt describes the writes that the newest state of s may lack although its files are complete, or returns "".
func (s *Series) doubt() string {
	switch o := s.Origin; {
	case o == nil || len(s.Fulls) == 0:
	case o.Doubt != "":
		return "possibly the last writes: " + o.Doubt
	case !o.Unconfirmed.IsZero() && !s.LastWritten().Time.After(o.Unconfirmed):
		return "possibly the last writes: the newest backup was taken at a member that no quorum confirmed to be current"
	}
	return ""
}

// ReadOrigin returns the origin of the series in a folder. It returns nil if the file is missing or damaged.
func ReadOrigin(ctx context.Context, t target.Target, folder string) (*Origin, error) {
	return readJSON[Origin](ctx, t, path.Join(folder, originName))
}

// WriteOrigin writes the origin of the series o.Series.
func WriteOrigin(ctx context.Context, t target.Target, o Origin) error {
	o.Format = originVersion
	return writeJSON(ctx, t, path.Join(o.Series, originName), o)
}

// readJSON decodes a file that has the field "format". It returns nil if the file is missing or damaged.
func readJSON[T any](ctx context.Context, t target.Target, name string) (*T, error) {
	text, err := target.Read(ctx, t, name, 0, maxJSONBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var header struct{ Format int }
	v := new(T)
	switch valid := json.Unmarshal(text, &header) == nil; {
	case header.Format > originVersion:
		return nil, newerFormat(name, header.Format)
	case valid && header.Format == originVersion && json.Unmarshal(text, v) == nil:
		return v, nil
	}
	return nil, nil
}

func writeJSON(ctx context.Context, t target.Target, name string, v any) error {
	text, err := json.MarshalIndent(v, "", "\t")
	if err != nil {
		return fmt.Errorf("encode %s: %w", name, err)
	}
	return t.Put(ctx, name, bytes.NewReader(append(text, '\n')), 0)
}
