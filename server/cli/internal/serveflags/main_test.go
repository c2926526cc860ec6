package serveflags

import (
	"testing"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

func TestMain(m *testing.M) {
	wording.SetProgram(wording.Serve)
	etcdflags.Resolver = fakeDNS{}
	m.Run()
}
