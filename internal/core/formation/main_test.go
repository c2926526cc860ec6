package formation

import (
	"testing"

	"github.com/musterhq/muster/internal/wording"
)

func TestMain(m *testing.M) {
	wording.SetProgram(wording.Serve) // the transcripts show what an operator reads
	m.Run()
}
