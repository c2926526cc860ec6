package wire

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/musterhq/muster/cluster"
)

// logOf returns a summary from the first index, last index, term and leader of each span.
func logOf(commit uint64, spans ...[4]uint64) LogSummary {
	s := LogSummary{Commit: commit}
	for _, x := range spans {
		s.Extend(TermSpan{x[0], x[1], x[2], x[3]})
	}
	return s
}

var (
	original  = logOf(59, [4]uint64{1, 59, 2, 7})
	rewritten = logOf(90, [4]uint64{1, 17, 2, 7}, [4]uint64{18, 90, 3, 8})
)

func TestLogSummaryContradicts(t *testing.T) {
	for name, c := range map[string]struct {
		other LogSummary
		want  bool
	}{
		"unknown":                {LogSummary{}, false},
		"prefix":                 {logOf(17, [4]uint64{1, 17, 2, 0}), false},
		"continued":              {logOf(70, [4]uint64{1, 59, 2, 7}, [4]uint64{60, 70, 3, 8}), false},
		"only later entries":     {logOf(70, [4]uint64{60, 70, 3, 8}), false},
		"uncommitted difference": {logOf(17, [4]uint64{1, 17, 2, 7}, [4]uint64{18, 18, 3, 8}), false},
		"committed difference":   {rewritten, true},
		"earlier term later":     {logOf(70, [4]uint64{70, 70, 1, 0}), true},
		"second leader":          {logOf(0, [4]uint64{1, 5, 2, 8}), true},
	} {
		if original.Contradicts(c.other) != c.want || c.other.Contradicts(original) != c.want {
			t.Errorf("%s: want %v", name, c.want)
		}
	}
}

func TestLogSummaryEncoding(t *testing.T) {
	b, err := json.Marshal(rewritten)
	var got LogSummary
	if err != nil || json.Unmarshal(b, &got) != nil || !reflect.DeepEqual(got, rewritten) {
		t.Errorf("%s yields %+v, %v", b, got, err)
	}
	for _, bad := range [][]byte{nil, {1, 2}, {0x80}, {9, 5, 4, 1, 0}, {9, 1, 4, 2, 0, 5, 6, 1, 0}, make([]byte, 4*MaxSpans+5)} {
		if s, err := DecodeLogSummary(bad); err == nil {
			t.Errorf("%v yields %+v", bad, s)
		}
	}
}

func TestKeepChoosesTheLongestOriginalLog(t *testing.T) {
	logs := []LogSummary{
		logOf(17, [4]uint64{1, 62, 2, 7}), // has more of the original, and doesn't know that it is committed
		original,
		rewritten,
		logOf(17, [4]uint64{1, 17, 2, 7}, [4]uint64{18, 99, 3, 8}),
		logOf(200, [4]uint64{150, 200, 4, 0}), // could be either
	}
	for shift := range logs {
		var d Divergence
		for i, log := range logs {
			d, _ = d.Merge(MemberLog{ID: cluster.NodeID(1 + (i+shift)%len(logs)), Log: log})
		}
		if got := d.Keep().Log; got.Last() != logs[0].Last() || got.Commit != original.Commit {
			t.Errorf("shift %d: keeps %+v", shift, got)
		}
		if _, changed := d.Merge(d...); changed {
			t.Error("known logs count as new")
		}
	}
}
