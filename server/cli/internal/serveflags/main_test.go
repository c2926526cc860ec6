package serveflags

import (
	"testing"

	"github.com/musterhq/muster/internal/wording"
)

func TestMain(m *testing.M) {
	wording.SetProgram(wording.Serve)
	m.Run()
}
