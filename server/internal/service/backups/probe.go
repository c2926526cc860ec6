package backups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// probeRequest asks a member whether it can write to a backup target.
type probeRequest struct {
	Target target.Config `json:"target"`
	Series string        `json:"series"` // empty: no marker is read or written
	Create bool          `json:"create"` // see target.Options
	// Exercise is the timeout for a test of every operation that backups need. 0 skips the test.
	Exercise time.Duration `json:"exercise,omitempty"`
	// PlainSeries, if set, is the series that the cluster would write in plain text. The member then also looks for
	// encrypted backups on the target.
	PlainSeries string `json:"plain_series,omitempty"`
	// Seek, if set, is a file that another member has written to the target. Release 0.6.0 ignores it.
	Seek string `json:"seek,omitempty"`
}

// probeKind says what a probe tests.
type probeKind int

const (
	probeWrite      probeKind = iota // writing a file to the backup folder
	probeMarked                      // the same, if the caller has just read the folder's marker file
	probeOperations                  // every operation that backups need, in the backup folder
	probeUnused                      // the same outside the backup folder, and whether the target permits plain text
)

type probeResponse struct {
	Marker  string `json:"marker"`
	Warning string `json:"warning,omitempty"`
	Missing bool   `json:"missing,omitempty"` // the member doesn't see probeRequest.Seek
	Mounted bool   `json:"mounted,omitempty"` // see isMounted
	// IsSeries is set if the target is itself the folder of a series, and NoSSE if the server has not confirmed the
	// server-side encryption that the request asks for. Release 0.6.0 only warns of both.
	IsSeries bool `json:"is_series,omitempty"`
	NoSSE    bool `json:"no_sse,omitempty"`
	// Encrypted says which series on the target has encrypted backups. Unreadable says why that is unknown. Both are
	// empty if the search did not end in time; the uploader repeats it without a timeout.
	Encrypted  string `json:"encrypted,omitempty"`
	Unreadable string `json:"unreadable,omitempty"`
}

// probe is the result of a probeRequest.
type probe struct {
	probeResponse
	member cluster.Member
	err    error
}

func (p probe) ok() bool { return p.err == nil }

// probeTimeout is the timeout for a member's test write to the backup target. It is shorter than the timeout of the
// request that configures backups.
const probeTimeout = 5 * time.Second

// readiness is the response of a member that has caught up with the log, and has intact data.
type readiness struct {
	Run string `json:"run"` // changes when the member restarts; empty in release 0.6.0
}

// responding returns those of the members that are ready for a probe, and the ID of each one's run. It omits witnesses,
// and members that are down, lag or have wrong data. If the probe of a returned member fails, the cause is the target.
func (s *backups) responding(
	ctx context.Context, members []cluster.MemberStatus,
) ([]cluster.MemberStatus, map[cluster.NodeID]string) {
	ctx, cancel := context.WithTimeout(ctx, min(2*s.ElectionTimeout, s.RequestTimeout/4))
	defer cancel()
	var mu sync.Mutex
	runs := map[cluster.NodeID]string{}
	wait.Each(members, func(_ int, m cluster.MemberStatus) {
		if r, err := ask[readiness](ctx, s, m.ID, request{Ready: true, Work: true}); err == nil {
			mu.Lock()
			defer mu.Unlock()
			runs[m.ID] = r.Run
		}
	})
	return slices.DeleteFunc(slices.Clone(members), func(m cluster.MemberStatus) bool {
		_, responded := runs[m.ID]
		return !responded
	}), runs
}

// probeBeforeUse runs the probes of the kind probeUnused. They can't compare markers, because they create no backup folder.
// So the members look for a file that this member has written.
func (s *backups) probeBeforeUse(ctx context.Context, r *backupRecord, members []cluster.MemberStatus) []probe {
	seek := ""
	if r.Settings.IsDirectory() && len(members) > 1 {
		ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout/8)
		defer cancel()
		opt := target.Options{Create: r.mayCreate(s.Node.Glance().Self), DataDir: s.DataDir}
		if t, err := s.openTarget(ctx, r.Settings.Config, opt); err == nil { // otherwise this member's probe reports the cause
			defer t.Close()
			seek = writeSought(ctx, t, "")
			defer deleteSought(ctx, t, seek)
		}
	}
	return s.probeAll(ctx, r, members, probeUnused, seek)
}

// writeSought writes a new file for probeRequest.Seek to a folder, and returns its name, or "" if that fails.
func writeSought(ctx context.Context, t target.Target, folder string) string {
	name := path.Join(folder, probePrefix+rand.Text())
	if t.Put(ctx, name, strings.NewReader(target.TestContent), 0) != nil {
		return ""
	}
	return name
}

// deleteSought deletes the file of writeSought, even if ctx has ended.
func deleteSought(ctx context.Context, t target.Target, name string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if name != "" {
		_ = t.Delete(ctx, name) // the probes warn if files can't be deleted
	}
}

// probeAll asks each member to test write access to r's backup folder, and returns the results in the same order. For
// seek, see probeRequest.
func (s *backups) probeAll(
	ctx context.Context, r *backupRecord, members []cluster.MemberStatus, kind probeKind, seek string,
) []probe {
	ctx, cancel := context.WithTimeout(ctx, min(probeTimeout, s.RequestTimeout*3/4))
	defer cancel()
	probes := make([]probe, len(members))
	var group sync.WaitGroup
	marked := make(chan struct{})
	setMarked := sync.OnceFunc(func() { close(marked) })
	series, plainSeries := r.Series, ""
	if kind == probeUnused {
		series = ""
		if r.plainByDefault() {
			plainSeries = r.Series
		}
	}
	if series == "" || kind == probeMarked {
		setMarked()
	}
	for i, m := range members {
		p, done := &probes[i], make(chan struct{})
		req := probeRequest{Target: r.Settings.Config, Series: series, Create: r.mayCreate(m.ID), PlainSeries: plainSeries, Seek: seek}
		if deadline, _ := ctx.Deadline(); kind == probeOperations || kind == probeUnused {
			req.Exercise = time.Until(deadline) / 2 // the rest is for cleaning up
		}
		group.Go(func() {
			defer close(done)
			p.member = m.Member
			if p.probeResponse, p.err = ask[probeResponse](ctx, s, m.ID, request{Probe: &req}); p.ok() {
				setMarked()
			} else if ctx.Err() != nil {
				p.err = fmt.Errorf("the member or the target %s did not respond in time", req.Target.Location)
			}
		})
		// Ask one member at a time until the folder's marker file exists. Otherwise each could write and read back its
		// own marker file, and shared storage would seem not to be shared.
		select {
		case <-marked:
		case <-done:
		case <-time.After(time.Second):
		}
	}
	group.Wait()
	return probes
}

// probeTarget writes a file to the backup target, and deletes it.
func (s *backups) probeTarget(ctx context.Context, req *probeRequest) (resp probeResponse, err error) {
	deadline := time.Now().Add(req.Exercise)
	if err := s.CheckData(); err != nil {
		return resp, err
	}
	if err := s.checkNewTarget(s.current().backupRecord, req.Target); err != nil { // the sender may allow more
		return resp, err
	}
	t, err := s.openTarget(ctx, req.Target, target.Options{Create: req.Create, Folder: req.Series, DataDir: s.DataDir})
	if err != nil {
		return resp, err
	}
	defer t.Close()
	if req.Series != "" {
		if resp.Marker, err = archive.Mark(ctx, t, req.Series); err != nil {
			return resp, err
		}
	}
	if req.Seek != "" {
		_, err := target.Read(ctx, t, req.Seek, 0, 1)
		resp.Missing = errors.Is(err, fs.ErrNotExist) // any other error recurs below, or is found by the markers
	}
	name, err := s.writeProbe(ctx, t, req)
	if err != nil {
		return resp, err
	}
	resp.Mounted, resp.NoSSE = s.isMounted(req.Target), target.EncryptionUnconfirmed(t)
	var warnings []string
	if req.Exercise > 0 {
		if resp.IsSeries = archive.IsSeries(ctx, t, ""); resp.IsSeries {
			warnings = append(warnings, "the target is itself the folder of a series, so the backups go to a new folder "+
				"inside of it: you probably mean the folder above")
		}
		var more []string
		more, err = target.Exercise(ctx, t, name, deadline)
		warnings = append(warnings, more...)
	}
	if err := t.Delete(ctx, name); err != nil && !errors.Is(err, ctx.Err()) {
		warnings = append(warnings, "new files on the target can't be deleted, so expired backups stay until that is allowed")
	}
	if req.PlainSeries != "" {
		limited, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		if err := checkPlain(limited, t, req.PlainSeries); errors.Is(err, errEncrypted) {
			resp.Encrypted = err.Error()
		} else if err != nil && limited.Err() == nil {
			resp.Unreadable = err.Error()
		}
	}
	resp.Warning = strings.Join(warnings, "; ")
	return resp, err
}

// isMounted reports whether the target seems to be a mounted directory: its file system differs in size from those of the
// data directory and of the root. That is only a hint, which helps to choose between folders; see choosePreferred.
func (s *backups) isMounted(c target.Config) bool {
	if !c.IsDirectory() {
		return false
	}
	own, err := s.Files().Usage(c.Directory())
	return err == nil && !slices.ContainsFunc([]string{s.DataDir, string(filepath.Separator)}, func(dir string) bool {
		other, err := s.Files().Usage(dir)
		return err == nil && other.Total == own.Total
	})
}

// probePrefix begins the name of each test file.
const probePrefix = "muster-probe-"

// writeProbe writes a small test file to the backup target, and returns its name. Routine tests overwrite one file if
// the target allows that, so that they leave at most one behind. A test of all operations (req.Exercise) uses a random
// name, so that no concurrent test deletes its file.
func (s *backups) writeProbe(ctx context.Context, t target.Target, req *probeRequest) (string, error) {
	name := path.Join(req.Series, probePrefix+s.Node.Glance().Self.String())
	if req.Exercise <= 0 {
		if err := t.Put(ctx, name, strings.NewReader(target.TestContent), 0); !errors.Is(err, fs.ErrPermission) {
			return name, err
		}
	}
	name += "-" + rand.Text()[:8]
	return name, t.Put(ctx, name, strings.NewReader(target.TestContent), 0)
}
