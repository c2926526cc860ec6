package keyring_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/keyring"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/testkit/fakenode"
)

var current = wire.Hello{Features: cluster.Features{wire.FeatureToken, wire.FeatureRevocation}}

// fixture is a Keeper on the leader of three members. It also serves as the Keeper's directory.
type fixture struct {
	*keyring.Keeper
	node      *fakenode.Node
	diskFails atomic.Bool
}

func (f *fixture) SaveKeyring(any) error {
	if f.diskFails.Load() {
		return datadir.ErrFailed
	}
	return nil
}

func (f *fixture) ClearKeyring() error {
	f.node.Note("clear")
	return nil
}

// start runs a Keeper for a minute. The member n3 responds with the given Hello.
func start(t *testing.T, n3 wire.Hello) *fixture {
	token, err := trust.ParseToken(trust.NewToken(time.Time{}))
	if err != nil {
		t.Fatal(err)
	}
	n := fakenode.New(t, 3)
	n.StartPeer(2, current, 0)
	n.StartPeer(3, n3, 0)
	f := &fixture{node: n}
	f.Keeper = &keyring.Keeper{
		Live:          n.Live,
		Keyring:       trust.NewKeyring(token, time.Hour),
		Cluster:       n,
		Transport:     n,
		Features:      n.Gate(current.Features),
		Dir:           f,
		RefusedError:  fakenode.RefusedError,
		WithCommitted: func(m replicated.Membership) replicated.Membership { return m },
	}
	f.Start()
	time.Sleep(time.Minute)
	n.Steps()
	return f
}

func revokeAll(r *trust.Record) (bool, error) { return r.RevokeAll("", time.Now()), nil }

func TestAuthorityWaitsUntilAllMembersHaveTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, wire.Hello{})
		if err := f.Sync(t.Context()); !strings.Contains(fmt.Sprint(err), "n3 runs without a cluster token") {
			t.Fatalf("Sync: %v, want a refusal that names n3", err)
		}
		f.node.StartPeer(3, current, 0)
		time.Sleep(time.Minute)
		if err := f.Sync(t.Context()); err != nil || f.Keyring.Version() != 1 || f.Why() != nil {
			t.Errorf("Sync: %v, version %d, reasons %v", err, f.Keyring.Version(), f.Why())
		}
	})
}

func TestEditIsRepeatedAfterAConcurrentChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, calls := start(t, current), 0
		err := f.Edit(t.Context(), "", func(r *trust.Record) (bool, error) {
			calls++
			if calls == 1 {
				if err := f.Edit(t.Context(), "", revokeAll); err != nil {
					t.Error(err)
				}
			}
			return r.Rotate()
		})
		revoked := false
		_, _, _ = f.Keyring.Edit(func(r *trust.Record) (bool, error) { revoked = r.OnlyListed; return false, nil })
		if err != nil || calls != 2 || !revoked || len(f.Keyring.Trust().Authorities) != 2 {
			t.Errorf("error %v after %d calls, want both changes after 2", err, calls)
		}
	})
}

func TestFailedSaveStopsTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, current)
		f.diskFails.Store(true)
		if err := f.Edit(t.Context(), "", (*trust.Record).Rotate); err != nil {
			t.Errorf("Edit: %v, although the change is committed", err)
		}
		synctest.Wait()
		if err := f.Live.StoppedErr(); !errors.Is(err, datadir.ErrFailed) {
			t.Errorf("got %v, want a stop with ErrFailed", err)
		}
	})
}

func TestOnlyARemovedMemberClearsItsKeyring(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for cause, want := range map[error]string{member.ErrRemoved: "clear", live.ErrClosed: ""} {
			f := start(t, current)
			f.Live.Stop(cause)
			f.Live.Join()
			if steps := f.node.Steps(); steps != want {
				t.Errorf("%v: steps %q, want %q", cause, steps, want)
			}
		}
	})
}

type recordFunc func(member.PeerMode) bool

func (f recordFunc) RecordPeerMode(mode member.PeerMode) bool { return f(mode) }

func TestMoveEndsWhenAllHaveTLSAndTheModeIsDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, durable := range []bool{true, false} {
			n := fakenode.New(t, 2)
			n.StartPeer(2, wire.Hello{}, 0)
			move := &keyring.TLSMove{Live: n.Live, Cluster: n, Transport: n, UsesTLS: true, Move: new(transport.Move)}
			move.Member = recordFunc(func(mode member.PeerMode) bool { return durable || mode == member.PlainPeers })
			n.Live.Go(move.Run)
			time.Sleep(time.Minute)
			if why := fmt.Sprint(move.Why()); !move.Active() || !strings.Contains(why, "n2 runs without TLS") {
				t.Errorf("the move doesn't wait for n2: %s", why)
			}
			n.StartPeer(2, wire.Hello{TLS: true}, 0)
			n.Live.Join()
			if ended := !move.Active(); ended != durable {
				t.Errorf("the move has ended: %t; the mode is durable: %t", ended, durable)
			}
		}
	})
}
