package repo_test

import (
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func TestMain(m *testing.M) {
	depth.RaceOnly() // these tests only read files
	m.Run()
}
