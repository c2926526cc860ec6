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
