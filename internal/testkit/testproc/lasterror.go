package testproc

import (
	"encoding/json"
	"strings"
)

// LastError returns the last error in the JSON log that muster writes under etcd's flags, followed by the error's
// advice on further lines. It returns "" if output has no error.
func LastError(output string) (message string) {
	for line := range strings.Lines(output) {
		var record struct{ Level, Error, Advice string }
		if json.Unmarshal([]byte(line), &record) == nil && record.Level == "fatal" {
			message = record.Error + "\n" + record.Advice
		}
	}
	return message
}
