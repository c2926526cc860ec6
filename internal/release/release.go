// Package release knows which release of muster has introduced each required feature.
package release

import (
	"cmp"

	"github.com/musterhq/muster/cluster"
)

// OfFeature has the first release that supports each feature of the library and of the server. A test generates
// the table in docs/reference/formats.md from it. The test also checks that it is complete, and that its releases can be
// compared as strings.
var OfFeature = map[string]string{
	"backup":                          "0.3.0",
	"migration":                       "0.3.0",
	"migration-encrypted-credentials": "0.3.0",
	"muster/app-version=N":            "0.3.0",
	"muster/join-policy":              "0.3.0",
	"muster/token":                    "0.3.0",
	"backup-2":                        "0.4.0",
	"muster/certificate-revocation":   "0.4.0",
	"muster/node-roles":               "0.4.0",
	"muster/typed-format-2":           "0.4.0",
	"prefix-quota":                    "0.4.0",
	"muster/certificate-limits":       "0.5.0",
	"muster/recovery-command":         "0.5.0",
	"muster/voter-zones":              "0.5.0",
	"muster/witness-token":            "0.5.0",
	"store-format-2":                  "0.5.0",
	"backup-3":                        "0.7.0",
	"revision-jump":                   "0.7.0",
}

// Oldest returns the oldest release of muster that can run a member which requires these features.
func Oldest(required cluster.Features) string {
	oldest := "0.1.0"
	for _, f := range required {
		// A program can declare features and versions of its own since 0.3.0.
		oldest = max(oldest, cmp.Or(OfFeature[string(f)], "0.3.0"))
	}
	return oldest
}
