package cluster_test

import (
	"testing"

	"github.com/musterhq/muster/cluster"
)

// The best survivor has the highest last term, then the longest log.
func TestInspectionCompare(t *testing.T) {
	reports := []cluster.Inspection{
		{LastTerm: 2, LastIndex: 9}, {LastTerm: 3, LastIndex: 5}, {LastTerm: 3, LastIndex: 6},
		{LastTerm: 2, BestCopy: true}, {Generation: 1, LastTerm: 1},
	}
	for i := range reports {
		for k := range reports {
			if got := reports[i].Compare(&reports[k]); (got > 0) != (i > k) || (got < 0) != (i < k) {
				t.Errorf("%d against %d: %d", i, k, got)
			}
		}
	}
}
