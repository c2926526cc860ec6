package typed

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/musterhq/muster/typed/internal/exact"
)

// Print writes a saved state to w as JSON, without needing the program's Go types. It implements "muster snapshot
// print". The reader must supply only the data that statemachine.InMemory passes to Load, not a whole checkpoint file.
//
// The output is for reading, and can't be restored. The field "format" is 1 for JSON and 2 for the binary encoding, and
// "app_version" is the version of the program that saved the state. The fields "required_version", "seq" and "time" are
// Version, Seq and Time of [Info] at the last command. Values that JSON can't express are printed like this:
//
//	a shared pointer, slice or map         {"$id":1,"$value":…}, and later {"$ref":1}; 0 is the state itself
//	a part of a shared slice               {"$of":…,"$part":{"capacity":1,"length":1,"offset":2}}
//	a struct that its own encoding changes {"$marshaled":…,"$fields":…}
//	invalid UTF-8, or another encoding     {"$base64":"…"}
//	NaN, infinity                          "NaN", "+Inf", "-Inf"
//	a time in a named zone                 "2026-01-01T12:00:00+01:00[Europe/Berlin]"
//	a key that is not a string             a string with its JSON, such as "[1,2]"
func Print(w io.Writer, saved io.Reader) error {
	c := newContents[struct{}, struct{}]()
	s, err := c.read(saved, 0)
	if err != nil {
		return err
	}
	_, headErr := fmt.Fprintf(w, `{"format":%d,"app_version":%d,"required_version":%d,"seq":%d,"time":%q,"state":`,
		s.format, s.writer, c.version, c.seq, time.Unix(0, c.time).UTC().Format(time.RFC3339Nano))
	switch {
	case s.stream != nil:
		err = exact.Print(w, s.stream)
	case json.Valid(s.data) && utf8.Valid(s.data):
		_, err = w.Write(s.data)
	default:
		const note = "only the program can decode this state, with its Codec or UnmarshalBinary"
		_, err = fmt.Fprintf(w, `{"$note":%q,"$base64":"%s"}`, note, base64.StdEncoding.EncodeToString(s.data))
	}
	if err == nil {
		_, err = fmt.Fprintln(w, "}")
	}
	return cmp.Or(headErr, err)
}
