package cmdline

import (
	"slices"
	"testing"

	"github.com/spf13/cobra"
)

func TestUsageLineDecidesTheNumberOfArguments(t *testing.T) {
	for use, want := range map[string][]int{
		"status":                     {0},
		"du [PREFIX]":                {0, 1},
		"get KEY [END]":              {1, 2},
		"convert FILE NEW-FILE":      {2},
		"add NAME[:PASSWORD]":        {1},
		"back --to ENDPOINTS":        {0},
		"quorum [--data-dir DIR]...": {0},
	} {
		for n := range 4 {
			if err := ArgsOf(use)(&cobra.Command{Use: use}, make([]string, n)); (err == nil) != slices.Contains(want, n) {
				t.Errorf("%q with %d arguments: got error %v, want one of %v arguments", use, n, err, want)
			}
		}
	}
}
