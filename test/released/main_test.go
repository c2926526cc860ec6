package released

import (
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func TestMain(m *testing.M) {
	depth.RaceOnly() // these tests only run other programs
	m.Run()
}
