package wire

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestOnlyPeersSinceTheBaselineAreCompatible(t *testing.T) {
	const old = "accepts only 0.6.0 and later"
	for hello, want := range map[string]string{
		`{"version":"0.1.0","protocol":1}`:                    old,
		`{"version":"0.2.0","protocol":1,"protocol_max":2}`:   old,
		`{"version":"0.5.0","protocol":1,"protocol_max":3}`:   old,
		`{"version":"0.6.0","protocol":1,"protocol_max":3}`:   "",
		`{"version":"0.6.0","protocol":3,"protocol_max":3}`:   "",
		`{"version":"0.10.0","protocol":3,"protocol_max":9}`:  "",
		`{"version":"0.50.0","protocol":3}`:                   "",
		`{"version":"9.0.0","protocol":98,"protocol_max":99}`: "release 9.0.0 with protocol versions 98 to 99",
		`{}`: "release unknown with protocol versions 0 to 0",
	} {
		var h Hello
		if err := json.Unmarshal([]byte(hello), &h); err != nil {
			t.Fatal(err)
		}
		if got := h.Incompatible("n1"); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", hello, got, want)
		}
	}
}
