package event_test

import (
	"encoding/json"
	"testing"

	"github.com/musterhq/muster/event"
)

func TestDecodedReasonHasASeverity(t *testing.T) {
	for text, want := range map[string]event.Severity{
		`{"code":"standby"}`:                     event.Info, // as release 0.6.0 sends it
		`{"code":"join_open"}`:                   event.Warning,
		`{"code":"alarm_nospace"}`:               event.Critical,
		`{"code":"later"}`:                       event.Critical,
		`{"text":"no code"}`:                     event.Critical,
		`{"code":"later","severity":"harmless"}`: event.Critical,
		`{"code":"later","severity":"warning"}`:  event.Warning,
	} {
		var r event.Reason
		if err := json.Unmarshal([]byte(text), &r); err != nil || r.Severity != want {
			t.Errorf("%s has the severity %q (error %v), want %q", text, r.Severity, err, want)
		}
	}
}
