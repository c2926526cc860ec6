package replica

import (
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func TestMain(m *testing.M) {
	depth.RaceOnly() // the core has no goroutines
	m.Run()
}
