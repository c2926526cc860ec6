package backups

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service"
)

// request is a backup request between members. One field is set; its comment names the type of the response. File names
// are relative to the cluster's backup folder.
type request struct {
	Probe   *probeRequest `json:"probe,omitempty"`   // probeResponse
	Work    bool          `json:"work,omitempty"`    // *Work
	Ready   bool          `json:"ready,omitempty"`   // readiness; also set Work, because release 0.6.0 ignores Ready
	Flush   bool          `json:"flush,omitempty"`   // null
	Disk    bool          `json:"disk,omitempty"`    // diskID
	Hold    *archive.Hold `json:"hold,omitempty"`    // Held
	Release string        `json:"release,omitempty"` // bool; see releaseEarlier
	List    bool          `json:"list,omitempty"`    // Listing
	Files   *filesRequest `json:"files,omitempty"`   // target.Page
	File    *fileRequest  `json:"file,omitempty"`    // chunk

	Catalog bool `json:"catalog,omitempty"` // null; see storeLastCatalog

	// Series may be set with List, Files and File. It selects an earlier series of the cluster.
	Series string `json:"series,omitempty"`
	// Outage may be set with List, Files and File. It asks for an [outage] response if the target is unavailable.
	Outage bool `json:"outage,omitempty"`
}

// outage is the response that a member sends when the backup target is unavailable. An ordinary error would no longer
// match target.ErrUnavailable after crossing the network.
type outage struct {
	Text string `json:"outage"`
}

type filesRequest struct {
	Folder string `json:"folder"`
	After  string `json:"after"`
	Limit  int    `json:"limit,omitempty"` // 0: pageFiles files at any depth; otherwise as in target.Target.ReadDir
}

type fileRequest struct {
	Name   string `json:"name"`
	Offset int64  `json:"offset"`
}

// These limits keep a response below the 4 MiB of [muster.Node.Ask].
const (
	pageFiles  = 8000
	chunkBytes = 2 << 20
)

// ask sends a request to a member, which may be this one.
func ask[Response any](ctx context.Context, s *backups, to cluster.NodeID, req request) (resp Response, err error) {
	encoded, err := json.Marshal(req)
	if err != nil {
		return resp, err
	}
	b, err := s.Node.Ask(ctx, to, append([]byte{service.BackupRequest}, encoded...))
	if failed, ok := errors.AsType[*muster.AnswerError](err); ok {
		return resp, refusal(failed.Text)
	}
	if err != nil {
		return resp, err
	}
	err = json.Unmarshal(b, &resp)
	return resp, err
}

// respond handles a request of another member.
func (s *backups) respond(ctx context.Context, _ cluster.NodeID, encoded []byte) ([]byte, error) {
	var req request
	var resp any
	err := json.Unmarshal(encoded, &req)
	switch {
	case err != nil:
	case req.Probe != nil:
		resp, err = s.probeTarget(ctx, req.Probe)
	case req.Ready:
		resp, err = readiness{Run: s.runID}, cmp.Or(s.readIndex(ctx), s.CheckData())
	case req.Work:
		if u := s.uploader.Load(); u != nil {
			resp = u.currentWork()
		}
	case req.Flush:
		ctx, cancel := context.WithTimeout(ctx, flushTimeout)
		defer cancel()
		if err := s.flush(ctx); err != nil && !s.allShipped() {
			s.Log.Warn("the pending changes were not shipped on request", "err", err)
		}
	case req.Catalog:
		s.storeLastCatalog(ctx)
	case req.Disk:
		resp = s.ownDisk()
	case req.Hold != nil:
		resp, err = s.hold(ctx, *req.Hold)
	case req.Release != "":
		resp, err = s.releaseEarlier(ctx, req.Release)
	case req.List, req.Files != nil, req.File != nil:
		resp, err = s.readTarget(ctx, req)
	default:
		err = errors.New("this member does not know the request about backups")
	}
	if req.Outage && errors.Is(err, target.ErrUnavailable) {
		resp, err = outage{errorText(err)}, nil
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(resp)
}

// readTarget handles a request to list or read backup files. If this member is the uploader, it reuses its open
// connections and its in-memory catalog, which is the most up to date.
func (s *backups) readTarget(ctx context.Context, req request) (_ any, err error) {
	var t target.Target
	var latest archive.Catalog
	st := s.current()
	name := cmp.Or(req.Series, st.Series)
	if req.Series != "" && st.findEarlier(name) == nil {
		return nil, fmt.Errorf("%q is not an earlier series of this cluster", name)
	}
	if u := s.openUploader(st); u != nil {
		t, latest = u.target, u.catalog.current()
	} else {
		if t, err = s.openTarget(ctx, st.Settings.Config, target.Options{Folder: name}); err != nil {
			return nil, err
		}
		defer t.Close()
	}
	switch {
	case req.File != nil:
		return readChunk(ctx, t, path.Join(name, req.File.Name), req.File.Offset)
	case req.Files != nil:
		return readPage(ctx, t, name, req.Files)
	case req.Series != "":
		series, err := archive.ReadSeries(ctx, t, name)
		if err != nil {
			return nil, err
		}
		if latest.Exists() && st.findEarlier(name).Kept == "" {
			series.Catalog.Uptime = latest.Uptime // see markEarlier
		}
		return NewListing(t.String(), series, st.isDamaged), nil
	}
	series, err := archive.ReadSeriesWith(ctx, t, st.Series, latest)
	if err != nil {
		return nil, err
	}
	if st.On {
		series.Catalog.Holds, series.Catalog.Grace = st.Holds, st.policy.grace
	}
	return NewListing(t.String(), series, st.isDamaged), nil
}

func readPage(ctx context.Context, t target.Target, series string, req *filesRequest) (p target.Page, err error) {
	folder, after := path.Join(series, req.Folder), ""
	if req.After != "" {
		after = series + "/" + req.After
	}
	if req.Limit > 0 {
		p, err = t.ReadDir(ctx, folder, after, min(req.Limit, pageFiles))
	} else {
		p.Files, err = t.List(ctx, folder)
	}
	files := slices.DeleteFunc(p.Files, func(f target.File) bool { return f.Name <= after })
	for i := range files {
		files[i].Name = strings.TrimPrefix(files[i].Name, series+"/")
	}
	return target.Page{Files: files[:min(len(files), pageFiles)], More: p.More || len(files) > pageFiles}, err
}

func readChunk(ctx context.Context, t target.Target, name string, offset int64) (chunk, error) {
	data, err := target.Read(ctx, t, name, offset, chunkBytes+1)
	if errors.Is(err, fs.ErrNotExist) {
		return chunk{Missing: true}, nil
	}
	return chunk{Data: data[:min(len(data), chunkBytes)], More: len(data) > chunkBytes}, err
}

// askReader forwards a client's request to read backups to the member that uploads them, because other members may not
// see the same directory. It uses the context of r, so the client sets the timeout.
func (s *backups) askReader(r *http.Request, name string, req request) (any, error) {
	st := s.current()
	switch {
	case name != "" && !fs.ValidPath(name) || strings.Contains(name, `\`):
		return nil, fmt.Errorf("%w: %q is not a name within the series", muster.ErrConfig, name)
	case st.Series == "":
		return nil, errOff
	}
	req.Outage, req.Series = true, r.URL.Query().Get("series")
	reader := st.Uploader
	// Reads normally go to the member that uploads the backups. Read locally if there is no uploader, or if the cluster
	// can't commit and so couldn't replace an uploader that is down.
	if reader == 0 || s.writesRefused() || s.readOnly() && isShared(st.Markers) {
		reader = s.Node.Glance().Self
	}
	resp, err := ask[json.RawMessage](r.Context(), s, reader, req)
	if o := (outage{}); err == nil && len(resp) < chunkBytes && json.Unmarshal(resp, &o) == nil && o.Text != "" {
		return nil, errors.New(o.Text) // not a refusal, so clients try again
	}
	return resp, err
}

func (s *backups) serveFiles(_ context.Context, r *http.Request) (any, error) {
	query := r.URL.Query()
	req := filesRequest{Folder: query.Get("folder"), After: query.Get("after")}
	limit, err := strconv.ParseUint(cmp.Or(query.Get("limit"), "0"), 10, 31)
	if err != nil {
		return nil, fmt.Errorf("%w: the limit must be a number of files", muster.ErrConfig)
	}
	req.Limit = int(limit)
	return s.askReader(r, req.Folder, request{Files: &req})
}

func (s *backups) serveFile(_ context.Context, r *http.Request) (any, error) {
	query := r.URL.Query() // FormValue would also read the body, which the audit log doesn't show
	req := fileRequest{Name: query.Get("name")}
	offset, err := strconv.ParseUint(cmp.Or(query.Get("offset"), "0"), 10, 63)
	if err != nil {
		return nil, fmt.Errorf("%w: the offset must be a number of bytes", muster.ErrConfig)
	}
	req.Offset = int64(offset)
	return s.askReader(r, req.Name, request{File: &req})
}

// serveList handles a request to list the backups, normally by asking the member that uploads them.
func (s *backups) serveList(_ context.Context, r *http.Request) (any, error) {
	return s.askReader(r, "", request{List: true})
}
