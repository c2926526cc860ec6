package testproc

import (
	"encoding/json"
	"strings"
)

// LastError returns the last error in the output of muster under etcd's flags, and its advice on further lines. It
// returns "" if the output has none.
func LastError(output string) (message string) {
	for line := range strings.Lines(output) {
		var record struct{ Level, Error, Advice string }
		if json.Unmarshal([]byte(line), &record) == nil && record.Level == "fatal" {
			message = record.Error + "\n" + record.Advice
		}
	}
	return message
}
