package advice

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
)

// doubtAdvice is the advice about members that have dropped the end of their log.
var doubtAdvice = []adviceCase{
	{"LogInDoubt", "n1", func(w *world) {
		w.found(three)
		w.damageLogEnds(three, "n2")
		w.start("n1 n2")
	}, steps{"start n3": starts("n3"), recoverQuorum: recovers}},
	{"LogInDoubtAll", "n1", func(w *world) {
		w.found(three)
		w.damageLogEnds(three, "n1 n2")
		w.start(three)
	}, steps{recoverQuorum: recovers}},
	{"LogInDoubtAlone", "n1", func(w *world) {
		w.found("n1")
		w.damageLogEnds("n1", "n1")
		w.start("n1")
	}, steps{recoverQuorum: recovers}},
}

// damageLogEnds stops all hosts, and overwrites the newest log record of some. That record is the empty one
// that a member writes when it stops.
func (w *world) damageLogEnds(all, damaged string) {
	const headerBytes, zerosAtEnd = 40, 8
	w.stop(all)
	for name := range strings.FieldsSeq(damaged) {
		segments, err := filepath.Glob(filepath.Join(w.path(name), "log", "*.log"))
		w.check(err)
		newest := segments[len(segments)-1]
		b, err := os.ReadFile(newest)
		w.check(err)
		start := len(bytes.TrimRight(b, "\x00")) - headerBytes + zerosAtEnd
		copy(b[start:], bytes.Repeat([]byte("x"), 2*headerBytes))
		w.check(os.WriteFile(newest, b, 0o600))
		w.check(os.Remove(w.path(name + "/repairs"))) // as after a crash; the record of an orderly stop shows where the log ends
	}
}
