package drill

import (
	"testing"

	"github.com/musterhq/muster/internal/wording"
)

func TestMain(m *testing.M) {
	wording.SetProgram(wording.Serve) // the drill follows the advice that operators get
	m.Run()
}
