package typed

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestPrintShowsTheHeaderAndTheState(t *testing.T) {
	for _, format := range []int{format1, format2} {
		for state, codec := range map[string]Codec{`{"A":7}}`: nil, `{"$note":"only the program`: gobCodec{}} {
			m := captureOf(t, &inner{7}, Options{AppVersion: 3, Codec: codec})
			m.contents.version, m.contents.seq, m.contents.time = 2, 5, 1e9
			want := fmt.Sprintf(`{"format":%d,"app_version":3,"required_version":2,"seq":5,"time":"1970-01-01T00:00:01Z","state":`, format)
			var out bytes.Buffer
			err := Print(&out, bytes.NewReader(savedIn(t, format, m)))
			if err != nil || !json.Valid(out.Bytes()) || !strings.HasPrefix(out.String(), want+state) {
				t.Errorf("got %s, %v", &out, err)
			}
		}
	}
}
