package servecmd

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/statefulset"
)

// scripted is a mode whose servers end with the given errors. A signal arrives after the last one.
type scripted struct {
	ends   []error
	final  bool
	starts int
}

func (m *scripted) prepare(*muster.Config) error {
	if m.starts == len(m.ends) {
		return errSignal
	}
	return nil
}

func (m *scripted) supervise(_ context.Context, srv *server.Server) (bool, error) {
	srv.Close()
	m.starts++
	return m.final, m.ends[m.starts-1]
}

func (m *scripted) retries(err error, _ *muster.Config) bool {
	return errors.Is(err, statefulset.ErrRestart)
}

func TestMemberRestartsOnlyForARepairOrForItsMode(t *testing.T) {
	for _, tt := range []struct {
		mode   scripted
		starts int
		want   error
	}{
		{scripted{ends: []error{muster.ErrNeedsRepair, statefulset.ErrRestart, muster.ErrDisk, nil}}, 3, muster.ErrDisk},
		{scripted{ends: []error{muster.ErrNeedsRepair, nil}, final: true}, 1, muster.ErrNeedsRepair},
		{scripted{ends: []error{statefulset.ErrRestart}}, 1, nil},
		{scripted{ends: []error{nil, nil}}, 1, nil},
	} {
		bubble.Loopback(t, func(t testing.TB) {
			node := muster.Config{DataDir: t.TempDir(), PeerListen: bubble.FreeAddr(t), Single: true, Network: bubble.Network(t)}
			cfg := server.Config{Listen: bubble.FreeAddr(t), Node: node}
			private.Options(&cfg.Node).ClientNetwork = bubble.Network(t)
			err := runMember(t.Context(), &tt.mode, cfg, slog.New(slog.DiscardHandler))
			if err != tt.want || tt.mode.starts != tt.starts {
				t.Errorf("%+v: got %v, want %v after %d starts", tt.mode, err, tt.want, tt.starts)
			}
		})
	}
}
