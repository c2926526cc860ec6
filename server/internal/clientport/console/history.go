package console

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/rogpeppe/go-internal/diff"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// LastChange returns the newest change of a key up to a revision, as the method of kv.Store does.
type LastChange func(key []byte, rev int64) (*mvccpb.KeyValue, error)

// Changes yields a key's changes, newest first, from rev back to the last compaction. A rev of 0 means the current
// revision. Deletions have Version 0. An error ends the sequence.
func Changes(last LastChange, key []byte, rev int64) iter.Seq2[*mvccpb.KeyValue, error] {
	return func(yield func(*mvccpb.KeyValue, error) bool) {
		for rev := rev; ; {
			change, err := last(key, rev)
			if errors.Is(err, rpctypes.ErrGRPCCompacted) || err == nil && change == nil {
				return
			}
			if !yield(change, err) || err != nil || change.ModRevision <= 1 {
				return
			}
			rev = change.ModRevision - 1
		}
	}
}

const (
	maxLines     = 200_000 // of a value that is compared line by line; bounds the memory
	maxLineBytes = 8 << 10
	maxIndent    = 16 // levels of JSON
	contextBytes = 32 // before and after a range of changed bytes
)

// Diff returns the hunks of a unified diff, or "" for equal values. It takes O(n log n) time. JSON on one line is
// indented first. For binary values, and for lines that are too long or too many, the result is one quoted range of
// bytes. The result is valid UTF-8, but may contain control characters.
func Diff(before, after []byte) string {
	if bytes.Equal(before, after) {
		return ""
	}
	a, b := indentJSON(before), indentJSON(after)
	if bytes.Equal(a, b) { // only white space has changed
		a, b = before, after
	}
	if !isText(a) || !isText(b) {
		return diffBytes(before, after)
	}
	if !bytes.HasSuffix(a, newline) && !bytes.HasSuffix(b, newline) { // usual for a value, so not worth a note
		a, b = endLine(a), endLine(b)
	}
	const headerLines = 3
	hunks := strings.SplitN(string(diff.Diff("", a, "", b)), "\n", headerLines+1)[headerLines]
	for line := range strings.Lines(hunks) {
		if len(line) > maxLineBytes {
			return diffBytes(before, after)
		}
	}
	return hunks
}

var newline = []byte("\n")

func endLine(text []byte) []byte {
	if len(text) == 0 {
		return nil
	}
	return slices.Concat(text, newline)
}

func isText(value []byte) bool {
	return utf8.Valid(value) && bytes.IndexByte(value, 0) < 0 && bytes.Count(value, newline) <= maxLines
}

// indentJSON pretty-prints single-line JSON, and returns other values unchanged. It caps the indentation depth, because
// [json.Indent] would expand a megabyte of deeply nested JSON to gigabytes.
func indentJSON(value []byte) (indented []byte) {
	var flat bytes.Buffer
	if bytes.Contains(bytes.TrimSpace(value), newline) || json.Indent(&flat, value, "", "") != nil || !isText(flat.Bytes()) {
		return value
	}
	depth := 0
	for line := range strings.Lines(flat.String()) {
		if line[0] == '}' || line[0] == ']' {
			depth--
		}
		indented = append(append(indented, strings.Repeat("  ", min(depth, maxIndent))...), line...)
		if strings.HasSuffix(line, "{\n") || strings.HasSuffix(line, "[\n") {
			depth++
		}
	}
	return indented
}

// diffBytes returns a single diff hunk that spans all bytes in which a and b differ.
func diffBytes(a, b []byte) string {
	head, tail, shorter := 0, 0, min(len(a), len(b))
	for head < shorter && a[head] == b[head] {
		head++
	}
	for head+tail < shorter && a[len(a)-1-tail] == b[len(b)-1-tail] {
		tail++
	}
	head, tail = max(head-contextBytes, 0), max(tail-contextBytes, 0)
	hunk := fmt.Sprintf("@@ from byte %d @@\n", head)
	for i, part := range [][]byte{a[head : len(a)-tail], b[head : len(b)-tail]} {
		if len(part) > 0 {
			hunk += fmt.Sprintf("%c%q\n", "-+"[i], part[:min(len(part), maxLineBytes)])
		}
		if len(part) > maxLineBytes {
			hunk += fmt.Sprintf("\\ %d more bytes are not shown\n", len(part)-maxLineBytes)
		}
	}
	return hunk
}
