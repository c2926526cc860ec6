package server

import (
	"errors"
	"testing"

	"github.com/musterhq/muster"
)

func TestInvalidLimitsAreRefused(t *testing.T) {
	for _, bad := range []Config{
		{AutoCompaction: AutoCompaction{Period: 1, Revisions: 1}}, {Limits: Limits{TxnOps: -2}}, {Limits: Limits{RequestBytes: 32<<20 + 1}},
		{Limits: Limits{RequestBytes: -1}},
	} {
		if err := bad.withDefaults().validate(); !errors.Is(err, muster.ErrConfig) {
			t.Errorf("%+v: %v, want %v", bad, err, muster.ErrConfig)
		}
	}
	if n := (Config{Limits: Limits{RequestBytes: 10 << 20}}).commandBytes(); n < 10<<20 {
		t.Errorf("commands of %d bytes for requests of 10 MiB", n)
	}
}
