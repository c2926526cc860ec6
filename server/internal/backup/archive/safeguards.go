package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	clusterapi "github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// A series has one file with the cluster's newest [clusterapi.Safeguards], which apply to all its restore points. Each
// version has its own name, so a member that lags behind can't overwrite a newer one. The name consists of
// Safeguards.Index and the file's checksum.

const (
	safeguardsVersion  = 1
	safeguardsFolder   = "safeguards"
	maxSafeguardsBytes = 16 << 20
)

var safeguardsName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[0-9]{20}-[0-9a-f]{16}\.json$`)
})

// safeguardsFile is the content of a file with safeguards.
type safeguardsFile struct {
	Format     int                   `json:"format"`
	Safeguards clusterapi.Safeguards `json:"safeguards"`
}

// safeguardsPrefix returns the part of a file's name that precedes the checksum.
func safeguardsPrefix(series string, index uint64) string {
	return path.Join(series, safeguardsFolder, fmt.Sprintf("%020d-", index))
}

// safeguardsPath returns the folder with the safeguards of a series, for messages.
func safeguardsPath(t target.Target, series string) string {
	return strings.TrimSuffix(t.String(), "/") + "/" + path.Join(series, safeguardsFolder)
}

// safeguardsSuffix returns the rest of the name of a file with this content.
func safeguardsSuffix(content []byte) string {
	sum := sha256.Sum256(content)
	return fmt.Sprintf("%x.json", sum[:8])
}

// listSafeguards returns the names of the files with safeguards in a series, oldest first.
func listSafeguards(ctx context.Context, t target.Target, series string) (names []string, err error) {
	page, err := t.ReadDir(ctx, path.Join(series, safeguardsFolder), "", 0)
	for _, f := range page.Files {
		if safeguardsName().MatchString(path.Base(f.Name)) {
			names = append(names, f.Name)
		}
	}
	return names, err
}

// WriteSafeguards makes sure that the series has an intact file with s, unless it has newer safeguards. It deletes the
// older files, which a revoked cluster token may still open.
func WriteSafeguards(ctx context.Context, t target.Target, series string, s clusterapi.Safeguards) error {
	content, err := json.Marshal(safeguardsFile{safeguardsVersion, s})
	if err != nil {
		return err
	}
	names, err := listSafeguards(ctx, t, series)
	if err != nil || len(names) > 0 && names[len(names)-1] > safeguardsPrefix(series, s.Index+1) {
		return err
	}
	prefix := safeguardsPrefix(series, s.Index)
	name := prefix + safeguardsSuffix(content)
	listed := slices.Contains(names, name)
	if listed {
		_, err = readSafeguardsFile(ctx, t, name)
	}
	if !listed || err != nil {
		if err := t.Put(ctx, name, bytes.NewReader(content), 0); err != nil {
			return err
		}
	}
	for _, old := range names {
		// Files with the same index differ in a token that has expired. Only the member that has just added its file
		// deletes the other, or two members could delete each other's.
		if listed && strings.HasPrefix(old, prefix) {
			break
		}
		if err := t.Delete(ctx, old); errors.Is(err, fs.ErrPermission) {
			break // the bucket locks recent files; a later call tries again
		} else if err != nil {
			return err
		}
	}
	return nil
}

func readSafeguardsFile(ctx context.Context, t target.Target, name string) (*clusterapi.Safeguards, error) {
	content, err := target.Read(ctx, t, name, 0, maxSafeguardsBytes)
	var file safeguardsFile
	switch {
	case err != nil:
		return nil, err
	case !strings.HasSuffix(name, safeguardsSuffix(content)):
		return nil, damaged(name, "its checksum doesn't match")
	case json.Unmarshal(content, &file) == nil && file.Format == safeguardsVersion:
		return &file.Safeguards, nil
	case file.Format > safeguardsVersion:
		return nil, newerFormat(name, file.Format)
	}
	return nil, damaged(name, "it has no safeguards")
}

// NewestSafeguards returns the newest safeguards in a series, or nil if it has none. It never falls back to an older
// file, which may lack a revocation.
func NewestSafeguards(ctx context.Context, t target.Target, series string) (*clusterapi.Safeguards, error) {
	for vanished := ""; ; {
		names, err := listSafeguards(ctx, t, series)
		if err != nil || len(names) == 0 {
			return nil, err
		}
		newest := names[len(names)-1]
		s, err := readSafeguardsFile(ctx, t, newest)
		if !errors.Is(err, fs.ErrNotExist) || newest == vanished {
			return s, err
		}
		vanished = newest // the cluster has just replaced it
	}
}

// ReadSafeguards returns the safeguards for a restore of a series on t, or nil if the series has none, as in the backups
// of release 0.6.0. OtherKeyrings comes from the series beside and inside it. c is the configuration of t, with which
// ReadSafeguards opens the parent folder if t is the series itself.
//
// ReadSafeguards calls warn and continues if it is denied access to the parent folder, or to a folder that is not known to
// hold backups. The caller's credentials may cover only one cluster's backups. Any other failure is an error, because an
// unreadable file may record that a token or certificate was revoked.
func ReadSafeguards(
	ctx context.Context, t target.Target, of *Series, c target.Config, opt target.Options, warn func(error),
) (*clusterapi.Safeguards, error) {
	if of.Catalog.Exists() && !of.Catalog.Safeguards { // after a downgrade, the file may lack revocations
		return nil, nil
	}
	series := of.Name
	s, err := NewestSafeguards(ctx, t, series)
	if errors.Is(err, ErrDamaged) {
		return nil, fmt.Errorf("%w; to restore without the policy and the authority, move %s away", err, safeguardsPath(t, series))
	}
	if s == nil || s.Keyring == "" {
		return s, err
	}
	n := neighbors{own: s}
	err = n.search(ctx, t, "")
	if parent := parentOf(c); series != "" {
		err = cmp.Or(err, n.search(ctx, t, series))
	} else if err == nil && parent != "" {
		c.Location = parent
		if t, err = target.Open(ctx, c, opt); err == nil {
			defer t.Close()
			err = n.search(ctx, t, "")
		} else {
			err = n.tolerate(err)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("look for later revocations in the other backups: %w", err)
	}
	if n.refused != nil {
		warn(fmt.Errorf("revocations in other backups are not checked where access is denied: %w", n.refused))
	}
	return s, nil
}

// parentOf returns the location of the folder that contains c's, or "" if there is none.
func parentOf(c target.Config) string {
	switch scheme, folder, _ := strings.Cut(strings.TrimRight(c.Location, "/"), "://"); {
	case c.Location == "":
	case c.IsDirectory():
		return filepath.Join(c.Directory(), "..")
	case strings.Contains(folder, "/"):
		return scheme + "://" + path.Dir(folder)
	}
	return ""
}

// neighbors collects the keyrings of other series in own.OtherKeyrings.
type neighbors struct {
	own     *clusterapi.Safeguards
	refused error // the first denial of access
}

// tolerate returns err, unless it is a denial of access.
func (n *neighbors) tolerate(err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	n.refused = cmp.Or(n.refused, err)
	return nil
}

// search reads the safeguards of each subfolder of a folder.
func (n *neighbors) search(ctx context.Context, t target.Target, folder string) error {
	page, err := t.ReadDir(ctx, folder, "", 0)
	if err != nil {
		return n.tolerate(err)
	}
	for _, name := range page.Folders {
		if !mayBeSeries(path.Base(name)) {
			continue
		}
		s, err := NewestSafeguards(ctx, t, name)
		switch {
		case err == nil:
		case errors.Is(err, ErrDamaged):
			return fmt.Errorf("%w; to restore without its revocations, move %s away", err, safeguardsPath(t, name))
		case hasSeriesName(name) || IsSeries(ctx, t, name):
			return fmt.Errorf("%w; make the series %s readable, or move it away to restore without its revocations", err, name)
		case n.tolerate(err) != nil && !ConcernsOneFile(ctx, t, folder, err): // the whole target fails
			return err
		}
		if s != nil && s.Keyring != "" && s.Keyring != n.own.Keyring {
			n.own.OtherKeyrings = append(n.own.OtherKeyrings, s.Keyring)
		}
	}
	return nil
}
