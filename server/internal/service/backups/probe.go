package backups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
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
	// encrypted backups on the target. Releases up to 0.5.0 ignore it.
	PlainSeries string `json:"plain_series,omitempty"`
}

// probeKind says what a probe tests.
type probeKind int

const (
	probeWrite      probeKind = iota // writing a file to the backup folder
	probeOperations                  // every operation that backups need, in the backup folder
	probeBeforeUse                   // the same outside the backup folder, and whether the target permits plain text
)

type probeResponse struct {
	Marker  string `json:"marker"`
	Warning string `json:"warning,omitempty"`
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

// probeAll asks each member to test write access to r's backup folder, and returns the results in the same order.
func (s *backups) probeAll(ctx context.Context, r *backupRecord, members []cluster.MemberStatus, kind probeKind) []probe {
	ctx, cancel := context.WithTimeout(ctx, min(probeTimeout, s.RequestTimeout*3/4))
	defer cancel()
	probes := make([]probe, len(members))
	var group sync.WaitGroup
	marked := make(chan struct{})
	setMarked := sync.OnceFunc(func() { close(marked) })
	series, plainSeries := r.Series, ""
	if kind == probeBeforeUse {
		series = ""
		if r.plainByDefault() {
			plainSeries = r.Series
		}
	}
	if series == "" {
		setMarked()
	}
	for i, m := range members {
		p, done := &probes[i], make(chan struct{})
		req := probeRequest{Target: r.Settings.Config, Series: series, Create: r.mayCreate(m.ID), PlainSeries: plainSeries}
		if deadline, _ := ctx.Deadline(); kind != probeWrite {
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
	name, err := s.writeProbe(ctx, t, req)
	if err != nil {
		return resp, err
	}
	var warnings []string
	if req.Exercise > 0 {
		if req.Series != "" && archive.IsSeries(ctx, t, "") {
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

// writeProbe writes a small test file to the backup target, and returns its name. Routine tests overwrite one file if
// the target allows that, so that they leave at most one behind. A test of all operations (req.Exercise) uses a random
// name, so that no concurrent test deletes its file.
func (s *backups) writeProbe(ctx context.Context, t target.Target, req *probeRequest) (string, error) {
	name := path.Join(req.Series, "muster-probe-"+s.Node.Glance().Self.String())
	if req.Exercise <= 0 {
		if err := t.Put(ctx, name, strings.NewReader(target.TestContent), 0); !errors.Is(err, fs.ErrPermission) {
			return name, err
		}
	}
	name += "-" + rand.Text()[:8]
	return name, t.Put(ctx, name, strings.NewReader(target.TestContent), 0)
}

// learnMarkers finds out whether the members share the same backup storage. The backup folder has a marker file with a
// random ID, so members that read the same ID see the same folder. learnMarkers asks each reachable member that has not
// reported an ID yet, and records the responses.
func (u *uploader) learnMarkers(ctx context.Context) error {
	st, members := u.current(), u.Node.Status()
	unknown := slices.DeleteFunc(withoutRemote(reachableOthers(members), members.Policy), func(m cluster.MemberStatus) bool {
		return st.Markers[m.ID] != ""
	})
	if len(unknown) == 0 {
		return nil
	}
	probes := u.probeAll(ctx, st.backupRecord, unknown, probeWrite)
	return u.update(ctx, func(e *edit) {
		for _, p := range probes {
			if p.ok() {
				e.setMarker(p.member.ID, p.Marker)
			}
		}
	})
}

// setMarker records the ID that a member has read from the marker file on the backup target.
func (r *backupRecord) setMarker(id cluster.NodeID, marker string) {
	if r.Markers == nil {
		r.Markers = map[cluster.NodeID]string{}
	}
	r.Markers[id] = marker
}

// isShared reports whether all members see the same backup target: they have read the same ID from its marker file.
func isShared(markers map[cluster.NodeID]string) bool {
	return len(slices.Compact(slices.Collect(maps.Values(markers)))) <= 1
}

const notShared = "the members don't share the target: each backup is only on the member that took it, " +
	"and is lost with that member's disk"

// mayCreate reports whether a member may create a missing backup folder and its parent. Once backups have begun, a
// missing folder usually means an unmounted disk, so it must not be recreated.
//
// A member that has already seen the folder may never create it. Other members may if backups have not begun, or if
// each member is known to use its own directory. Whether backups have begun is inferred rather than stored, because
// release 0.4.0 would drop a new field.
func (r *backupRecord) mayCreate(id cluster.NodeID) bool {
	begun := len(r.Markers) > 1 || r.Verified != nil || slices.Contains(r.Used, r.Settings.address())
	return r.Markers[id] == "" && (!begun || !isShared(r.Markers))
}
