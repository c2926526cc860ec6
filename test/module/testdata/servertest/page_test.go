// Package page has the tests of docs/try/testing.md, which the script appends to this file.
package page

import (
	"testing"

	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/servertest"
)
