package formation

import (
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/wording"
)

func TestMain(m *testing.M) {
	depth.RaceOnly(TestExplore)       // the other tests have no goroutines
	wording.SetProgram(wording.Serve) // the transcripts show what an operator reads
	m.Run()
}
