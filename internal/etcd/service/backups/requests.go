package backups

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/service"
	"github.com/musterhq/muster/internal/etcd/target"
)

// request is a request between members. One field is set; its comment names the type of the response.
// The names of files are relative to the series.
type request struct {
	Probe *probeRequest `json:"probe,omitempty"` // probeResponse
	Work  bool          `json:"work,omitempty"`  // *Work
	Flush bool          `json:"flush,omitempty"` // null
	Clock bool          `json:"clock,omitempty"` // time.Time
	List  bool          `json:"list,omitempty"`  // Listing
	Files *filesRequest `json:"files,omitempty"` // page
	File  *fileRequest  `json:"file,omitempty"`  // chunk
}

type filesRequest struct {
	Folder string `json:"folder"`
	After  string `json:"after"`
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
	case req.Work:
		if u := s.uploader.Load(); u != nil {
			resp = u.work.Load()
		}
	case req.Flush:
		s.flush(ctx)
	case req.Clock:
		resp = s.Clock.Now()
	case req.List:
		err = s.withTarget(ctx, func(t target.Target, name string) error {
			series, err := archive.ReadSeries(ctx, t, name)
			if err == nil {
				resp = NewListing(t.String(), series, s.current().isDamaged)
			}
			return err
		})
	case req.Files != nil:
		err = s.withTarget(ctx, func(t target.Target, series string) (err error) {
			resp, err = readPage(ctx, t, series, req.Files)
			return err
		})
	case req.File != nil:
		err = s.withTarget(ctx, func(t target.Target, series string) (err error) {
			resp, err = readChunk(ctx, t, path.Join(series, req.File.Name), req.File.Offset)
			return err
		})
	default:
		err = errors.New("this member does not know the request about backups")
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(resp)
}

// withTarget calls read with the target and the name of the series. It reuses the uploader's connections.
func (s *backups) withTarget(ctx context.Context, read func(t target.Target, series string) error) error {
	if u := s.uploader.Load(); u != nil && u.isOpen() {
		return read(u.target, u.series)
	}
	st := s.current()
	t, err := s.openTarget(ctx, st.Settings.Config, target.Options{Folder: st.Series})
	if err != nil {
		return err
	}
	defer t.Close()
	return read(t, st.Series)
}

func readPage(ctx context.Context, t target.Target, series string, req *filesRequest) (page, error) {
	files, err := t.List(ctx, path.Join(series, req.Folder))
	for i := range files {
		files[i].Name = strings.TrimPrefix(files[i].Name, series+"/")
	}
	files = slices.DeleteFunc(files, func(f target.File) bool { return f.Name <= req.After })
	return page{Files: files[:min(len(files), pageFiles)], More: len(files) > pageFiles}, err
}

func readChunk(ctx context.Context, t target.Target, name string, offset int64) (chunk, error) {
	r, err := t.Open(ctx, name, offset)
	if errors.Is(err, fs.ErrNotExist) {
		return chunk{Missing: true}, nil
	}
	if err != nil {
		return chunk{}, err
	}
	defer r.Close()
	data, err := io.ReadAll(io.LimitReader(r, chunkBytes+1))
	return chunk{Data: data[:min(len(data), chunkBytes)], More: len(data) > chunkBytes}, err
}

// readerOf returns the member that reads a file or folder of the series for clients. That is the uploader,
// because the others may not share its directory.
func (s *backups) readerOf(name string) (cluster.NodeID, error) {
	st := s.current()
	switch {
	case name != "" && !fs.ValidPath(name) || strings.Contains(name, `\`):
		return 0, fmt.Errorf("%w: %q is not a name within the series", muster.ErrConfig, name)
	case st.Series == "":
		return 0, errOff
	}
	return cmp.Or(st.Uploader, s.Node.Glance().Self), nil
}

func (s *backups) serveFiles(ctx context.Context, r *http.Request) (any, error) {
	query := r.URL.Query()
	req := filesRequest{Folder: query.Get("folder"), After: query.Get("after")}
	reader, err := s.readerOf(req.Folder)
	if err != nil {
		return nil, err
	}
	return ask[page](ctx, s, reader, request{Files: &req})
}

func (s *backups) serveFile(ctx context.Context, r *http.Request) (any, error) {
	query := r.URL.Query() // FormValue would also read the body, which the audit log doesn't show
	req := fileRequest{Name: query.Get("name")}
	offset, err := strconv.ParseUint(cmp.Or(query.Get("offset"), "0"), 10, 63)
	if err != nil {
		return nil, fmt.Errorf("%w: the offset must be a number of bytes", muster.ErrConfig)
	}
	req.Offset = int64(offset)
	reader, err := s.readerOf(req.Name)
	if err != nil {
		return nil, err
	}
	return ask[chunk](ctx, s, reader, request{File: &req})
}

// serveList describes the series as the uploader sees it.
func (s *backups) serveList(ctx context.Context, _ *http.Request) (any, error) {
	reader, err := s.readerOf("")
	if err != nil {
		return nil, err
	}
	return ask[Listing](ctx, s, reader, request{List: true})
}
