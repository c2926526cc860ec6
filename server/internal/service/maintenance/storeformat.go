package maintenance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// This file switches a cluster to store format 2; see kv.Store.EnableFormat2.
//
// The switch prevents a downgrade to 0.4.0. So a cluster of an earlier release switches only when its operator asks for
// it. A new cluster switches by itself, once it has a value that is large enough to gain from it, unless the
// operator has asked any member for format 1.

// formatMarkFile returns the path of the file that says that this member has founded the cluster, with a release that has
// format 2. The name includes the cluster's ID, because a restore may reuse the directory for another cluster.
func formatMarkFile(dataDir string, id cluster.ClusterID) string {
	return filepath.Join(dataDir, "founded-"+id.String())
}

// MarkNewFormat records in dataDir that this member has founded the cluster.
func MarkNewFormat(fs fsys.FS, dataDir string, id cluster.ClusterID) error {
	return fsys.WriteFile(fs, formatMarkFile(dataDir, id), func(fsys.File) error { return nil })
}

// keepFormatFile is the name of the file in the data directory that says that the operator has asked for format 1.
const keepFormatFile = "keeps-format-1"

// AnswerFormat returns the handler for a [service.FormatRequest]. Its response is empty unless the operator has asked
// for format 1, now or earlier. Register it before the node starts: a member without it counts as an earlier release.
func AnswerFormat(files fsys.FS, dataDir string, want int) muster.RequestHandler {
	return func(context.Context, cluster.NodeID, []byte) ([]byte, error) {
		_, err := files.Stat(filepath.Join(dataDir, keepFormatFile))
		switch {
		case want == 1 || err == nil:
			return []byte{1}, nil
		case errors.Is(err, os.ErrNotExist):
			return nil, nil
		}
		return nil, err
	}
}

// FormatService returns the service that enables format 2 in this member's store as soon as the cluster requires it. want is
// the format that the operator has asked for, or 0.
func FormatService(m *service.Member, want int) service.Service {
	s := &switcher{m: m, want: want}
	return service.Service{Run: s.run, Why: s.why}
}

// switcher is the state of the service.
type switcher struct {
	m       *service.Member
	want    int
	kept    bool                                // the operator has asked this or another member for format 1
	refusal atomic.Pointer[muster.RefusedError] // of the last attempt to switch; nil after the switch
}

func (s *switcher) run(ctx context.Context) {
	if s.want == 1 {
		s.keepFormat()
	}
	if s.want != 2 && !s.m.Changes.Await(ctx, wait.NoTimeout, s.m.Store.HasLargeValue) || !s.awaitFeature(ctx) {
		return
	}
	s.refusal.Store(nil)
	s.m.Store.EnableFormat2()
	if s.want == 1 {
		s.m.Log.Warn("store format 1 was asked for, but the cluster already has format 2, and can't go back")
	}
}

// keepFormat records that the operator has asked for format 1, so that this holds after a restart without the setting.
func (s *switcher) keepFormat() {
	s.kept = true
	path := filepath.Join(s.m.DataDir, keepFormatFile)
	if err := fsys.WriteFile(s.m.Files(), path, func(fsys.File) error { return nil }); err != nil {
		s.m.Log.Warn("can't record that the cluster keeps store format 1; keep the setting store-format=1", "err", err)
	}
}

// trySwitch makes the cluster require format 2. Unless the operator has asked this member for that, it first asks all
// members, and gives up if any of them keeps format 1.
func (s *switcher) trySwitch(ctx context.Context, members []cluster.MemberStatus) (switched bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.m.RequestTimeout)
	defer cancel()
	for _, other := range members {
		if s.want == 2 || !other.NodeRole.StoresData() {
			continue
		}
		keeps, askErr := s.m.Node.Ask(ctx, other.ID, []byte{service.FormatRequest})
		if len(keeps) > 0 {
			s.keepFormat()
			return false, nil
		}
		if askErr != nil && !errors.Is(askErr, muster.ErrRefused) { // 0.5.0 and earlier refuse the request
			err = errors.Join(err, fmt.Errorf("member %s: %w", other.Name, askErr))
		}
	}
	if err == nil {
		err = s.m.Node.Require(ctx, kv.FeatureFormat2)
	}
	return err == nil, err
}

// why names the members that delay a switch for which the operator has asked.
func (s *switcher) why() []event.Reason {
	if r := s.refusal.Load(); r != nil && s.want == 2 {
		return []event.Reason{diagnose.StoreFormatPending(oneLine(r.Reason))}
	}
	return nil
}

// oneLine joins the lines of an error, which has one for each member.
func oneLine(text string) string { return strings.ReplaceAll(text, "\n", "; ") }

// awaitFeature waits until the cluster requires format 2, and brings that about if this member should. It returns false
// if ctx ends first.
func (s *switcher) awaitFeature(ctx context.Context) bool {
	const longestPause = 10 * time.Second
	m, want := s.m, s.want
	_ = m.Node.Ready(ctx) // only so that the pause doesn't grow while the cluster is founded
	advice, warning := rate.Sometimes{First: 1}, rate.Sometimes{Interval: time.Hour}
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, longestPause) {
		st := m.Node.Status()
		if st.Features.Has(kv.FeatureFormat2) {
			return true
		}
		_, unmarked := m.Files().Stat(formatMarkFile(m.DataDir, st.ClusterID))
		switch {
		case st.Leader == 0 || s.kept:
		case want == 2 || unmarked == nil:
			switched, err := s.trySwitch(ctx, st.Members)
			if switched {
				m.Log.Info("the cluster has switched to store format 2")
				return true
			}
			refusal, _ := errors.AsType[*muster.RefusedError](err)
			s.refusal.Store(refusal)
			if err != nil && pause == longestPause && ctx.Err() == nil {
				warning.Do(func() { m.Log.Warn("the cluster can't switch to store format 2 yet", "err", oneLine(err.Error())) })
			}
		case pause == longestPause:
			advice.Do(func() {
				m.Log.Info("the cluster has store format 1; with store-format=2 it writes less, but can't be downgraded to 0.4.0")
			})
		}
		if wait.Sleep(ctx, pause) != nil {
			return false
		}
	}
}
