package main

import (
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func TestMain(m *testing.M) {
	depth.RaceOnly() // the program has no goroutines
	m.Run()
}
