package drill

import (
	"testing"
	_ "unsafe" // for go:linkname

	"github.com/musterhq/muster/internal/wording"
)

// neverDone is a global channel of etcd's client that is never closed. Each watch stream waits for it, which stops
// virtual time, because the channel is from outside the bubble. A nil channel does the same job and lets time pass.
//
//go:linkname neverDone go.etcd.io/etcd/client/v3.valCtxCh
var neverDone chan struct{}

func TestMain(m *testing.M) {
	neverDone = nil
	wording.SetProgram(wording.Serve) // the drill follows the advice that operators get
	m.Run()
}
