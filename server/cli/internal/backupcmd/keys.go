package backupcmd

import (
	"fmt"
	"strconv"
	"unicode/utf8"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

const (
	// shownKeys is how many keys the output lists for each kind of change, unless --show-all is given.
	shownKeys = 10
	// shownKeyBytes is the length at which a key is cut off, except in JSON.
	shownKeyBytes = 256
)

// jsonKey is a key in JSON: as text, or in base64 if it is not valid UTF-8.
type jsonKey struct {
	Key      string `json:"key"`
	KeyBytes []byte `json:"key_base64,omitempty"`
}

func newJSONKey(key []byte) jsonKey {
	if utf8.Valid(key) {
		return jsonKey{Key: string(key)}
	}
	return jsonKey{KeyBytes: key}
}

// shortKey formats a key for a table cell, and truncates it if it is long.
func shortKey(key []byte) string {
	if len(key) > shownKeyBytes {
		return cmdline.Cell(key[:shownKeyBytes]) + "..."
	}
	return cmdline.Cell(key)
}

// describeValue formats a value's size, or the value itself if show is true, and the key's lease.
func describeValue(value []byte, size int, lease int64, show bool) string {
	text := units.Bytes(int64(size))
	if show {
		text = strconv.Quote(string(value))
	}
	if lease != 0 {
		text += fmt.Sprintf(" with lease %016x", lease)
	}
	return text
}

// jsonValue is a value in JSON: its size and, on request, the value as text or else in base64.
type jsonValue struct {
	Bytes      int     `json:"bytes"`
	Value      *string `json:"value,omitempty"`
	ValueBytes []byte  `json:"value_base64,omitempty"`
}

func newJSONValue(value []byte, size int, show bool) *jsonValue {
	switch {
	case !show:
		return &jsonValue{Bytes: size}
	case utf8.Valid(value):
		return &jsonValue{Bytes: size, Value: new(string(value))}
	}
	return &jsonValue{Bytes: size, ValueBytes: value}
}
