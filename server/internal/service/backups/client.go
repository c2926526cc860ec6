package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// Client calls the routes under /v1/backup of any member.
type Client struct {
	Admin *admin.Client
	// Series makes List and Target read one of Status.Earlier. If it is empty, they read the current series.
	Series string
}

// Status returns the state of the backups.
func (c Client) Status(ctx context.Context) (Status, error) {
	return admin.Get[Status](ctx, c.Admin, "/v1/backup")
}

// Change changes the backup settings, and switches backups on. It fails unless the members share a new target.
func (c Client) Change(ctx context.Context, change Change) (Changed, error) {
	return admin.Post[Changed](ctx, c.Admin, "/v1/backup", change)
}

// Off switches backups off. It deletes no files.
func (c Client) Off(ctx context.Context) (admin.Done, error) {
	return c.Admin.Post(ctx, "/v1/backup/off", nil)
}

// Dismiss stops reporting the backup files that are currently known to be damaged or missing.
func (c Client) Dismiss(ctx context.Context) (admin.Done, error) {
	return c.Admin.Post(ctx, "/v1/backup/dismiss", nil)
}

// Ship makes the cluster try once to upload its pending changes to the backup target. To see whether that has worked,
// check Status.Shipped, the newest state that the target holds.
func (c Client) Ship(ctx context.Context) error {
	_, err := c.Admin.Post(ctx, "/v1/backup/ship", nil)
	return err
}

// Hold gives a restore point a name, and protects it from expiry until the hold is released. If h has no position, the
// newest full backup is held.
func (c Client) Hold(ctx context.Context, h archive.Hold) (Held, error) {
	return admin.Post[Held](ctx, c.Admin, "/v1/backup/hold", h)
}

// Release removes a named restore point (a hold), so that its files can expire.
func (c Client) Release(ctx context.Context, name string) (admin.Done, error) {
	return c.Admin.Post(ctx, "/v1/backup/release", map[string]string{"name": name})
}

// Now requests an immediate full backup, and returns the request's sequence number. Once Status.NowJob.Done reaches
// that number, the backup has either been verified or failed.
func (c Client) Now(ctx context.Context) (uint64, error) { return c.request(ctx, "/v1/backup/now") }

// Save makes the member take and verify a full backup of its own data. The cluster need not be able to write.
func (c Client) Save(ctx context.Context) (Saved, error) {
	return admin.Post[Saved](ctx, c.Admin, "/v1/backup/save", nil)
}

// Verify requests a job that reads back all backup files, restores the newest restore point and compares it with the
// cluster. It returns the job's number. The job has finished once Status.VerifyJob.Done reaches that number.
func (c Client) Verify(ctx context.Context) (uint64, error) {
	return c.request(ctx, "/v1/backup/verify")
}

func (c Client) request(ctx context.Context, path string) (uint64, error) {
	response, err := admin.Post[requested](ctx, c.Admin, path, nil)
	return response.Request, err
}

// requested is the response to a request for a [Job].
type requested struct {
	Done    string `json:"done"`
	Request uint64 `json:"request"`
}

// List describes the cluster's backup files. See [Client.Target] for the meaning of timeout.
func (c Client) List(ctx context.Context, timeout time.Duration) (Listing, error) {
	r := remote{c.Admin, c.Series, timeout}
	l, err := getWithin[Listing](ctx, r, "/v1/backup/list", url.Values{})
	switch {
	case err == nil || isRefusal(err):
		return l, err
	case errors.Is(err, context.DeadlineExceeded):
		return r.listInPages(ctx)
	}
	return getRetrying[Listing](ctx, r, "/v1/backup/list", url.Values{})
}

// listInPages is like [Client.List], but sends a request for each page of the listing. Backups that have no catalog
// (index) yet may have too many files to list in one request.
func (r remote) listInPages(ctx context.Context) (Listing, error) {
	st, err := getRetrying[Status](ctx, r, "/v1/backup", url.Values{})
	if err != nil {
		return Listing{}, err
	}
	series, err := archive.ReadSeries(ctx, r, "")
	if err != nil {
		return Listing{}, err
	}
	if r.series == "" {
		series.Catalog.Holds = st.CurrentHolds()
	}
	l := NewListing(st.Settings.Location, series, func(string) bool { return false })
	l.Series = cmp.Or(r.series, st.Series)
	for i, f := range l.Fulls {
		l.Fulls[i].Name = l.Series + "/" + f.Name
	}
	return l, nil
}

// Target returns a read-only view of the cluster's backup folder, served by the uploading member. The timeout applies
// to each request. If a request fails because a member is gone, it is retried for up to one more timeout period, while
// the cluster chooses a new uploader.
func (c Client) Target(timeout time.Duration) target.Target {
	return remote{c.Admin, c.Series, timeout}
}

// chunk is a part of a backup file.
type chunk struct {
	Data    []byte `json:"data"`
	More    bool   `json:"more"`
	Missing bool   `json:"missing,omitempty"`
}

// remote implements [target.Target] with requests to a member.
type remote struct {
	admin   *admin.Client
	series  string
	timeout time.Duration
}

var errReadOnly = errors.New("backups can only be read through the cluster")

func (remote) Put(context.Context, string, io.Reader, int64) error { return errReadOnly }
func (remote) Delete(context.Context, string) error                { return errReadOnly }
func (remote) Clean(context.Context, string, time.Duration) error  { return errReadOnly }
func (remote) Close()                                              {}
func (remote) String() string                                      { return "the cluster's target" }

// List returns errors.ErrUnsupported. Commands list the backup files page by page, with ReadDir.
func (remote) List(context.Context, string) ([]target.File, error) { return nil, errors.ErrUnsupported }

// readRetryPause is the time between two attempts to read backup files through a member.
const readRetryPause = 100 * time.Millisecond

// getRetrying repeats a request until it succeeds or is refused, or until r.timeout has passed since its first failure.
func getRetrying[Response any](ctx context.Context, r remote, path string, query url.Values) (Response, error) {
	response, err := getWithin[Response](ctx, r, path, query)
	for deadline := time.Now().Add(r.timeout); err != nil && !isRefusal(err); {
		if err := wait.Sleep(ctx, readRetryPause); err != nil {
			return response, err
		}
		if time.Now().After(deadline) {
			return response, readFailure(err)
		}
		response, err = getWithin[Response](ctx, r, path, query)
	}
	return response, err
}

// isRefusal reports whether err is permanent: the member refused the request, or the backup target has a lasting error.
func isRefusal(err error) bool {
	e, ok := errors.AsType[*admin.Error](err)
	codes := []string{admin.CodeRefused, admin.CodeInvalid, admin.CodePermissionDenied, admin.CodeUnauthenticated}
	return ok && slices.Contains(codes, e.Code)
}

// readFailure returns the error to report for a failed read of the backups. The error never says that the outcome is
// unknown, because a read changes nothing.
func readFailure(err error) error {
	if e, ok := errors.AsType[*admin.Error](err); ok {
		err = &admin.Error{Code: admin.CodeFailed, Message: e.Message, Outcome: admin.DidNotHappen}
	}
	return fmt.Errorf("%w through the uploading member (--timeout limits each request): %w", target.ErrUnavailable, err)
}

func getWithin[Response any](ctx context.Context, r remote, path string, query url.Values) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	if r.series != "" {
		query.Set("series", r.series)
	}
	return admin.Get[Response](ctx, r.admin, path+"?"+query.Encode())
}

// ReadDir lists only files, not subfolders. It sends one request per S3 page, so the timeout applies to each page.
func (r remote) ReadDir(ctx context.Context, folder, after string, limit int) (out target.Page, _ error) {
	for {
		query := url.Values{"folder": {folder}, "after": {after}, "limit": {strconv.Itoa(cmp.Or(limit, 1000))}}
		p, err := getRetrying[target.Page](ctx, r, "/v1/backup/files", query)
		if out.Files, out.More = append(out.Files, p.Files...), p.More; err != nil || limit > 0 || !p.More || len(p.Files) == 0 {
			return out, err
		}
		after = p.Files[len(p.Files)-1].Name
	}
}

func (r remote) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	f := &remoteFile{ctx: ctx, remote: r, name: name, offset: offset}
	if err := f.fetch(); err != nil {
		return nil, err
	}
	return io.NopCloser(f), nil
}

// remoteFile reads a backup file one chunk at a time.
type remoteFile struct {
	ctx    context.Context
	remote remote
	name   string
	offset int64 // of the next chunk
	chunk  chunk // Data is what has not been read yet
}

func (f *remoteFile) fetch() error {
	query := url.Values{"name": {f.name}, "offset": {strconv.FormatInt(f.offset, 10)}}
	c, err := getRetrying[chunk](f.ctx, f.remote, "/v1/backup/file", query)
	switch {
	case err != nil:
		return err
	case c.Missing:
		return &fs.PathError{Op: "open", Path: f.name, Err: fs.ErrNotExist}
	}
	f.chunk, f.offset = c, f.offset+int64(len(c.Data))
	return nil
}

func (f *remoteFile) Read(b []byte) (int, error) {
	for len(f.chunk.Data) == 0 {
		if !f.chunk.More {
			return 0, io.EOF
		}
		if err := f.fetch(); err != nil {
			return 0, err
		}
	}
	n := copy(b, f.chunk.Data)
	f.chunk.Data = f.chunk.Data[n:]
	return n, nil
}
