package audit

import (
	"regexp"
	"strings"
)

// redacted replaces a secret in an audit record.
const redacted = "REDACTED"

// secretPattern matches the secrets that have a known form, also if they are cut short.
var secretPattern = regexp.MustCompile(strings.Join([]string{
	`(?i:muster1-[a-z0-9]{20,}|[a-z2-7]{65,})`, // a cluster token, or the part after its prefix
	`(?i:AGE-SECRET-KEY-[a-z0-9-]+)`,           // the private key for backups
	`eyJ[\w-]{8,}\.eyJ[\w.-]*`,                 // a signed login token
	`[A-Z2-7]{26}\.\d+`,                        // a simple login token
}, "|"))

// minSecretBytes is the length below which a text is too short to reveal any of the secrets that secretPattern
// matches.
const minSecretBytes = 28

// redact returns s without the tokens and private keys in it. People paste them in the place of a user name or an ID.
func (r *recordBuilder) redact(s string) string {
	for _, secret := range r.secrets {
		s = strings.ReplaceAll(s, secret, redacted)
	}
	if len(s) < minSecretBytes {
		return s
	}
	return secretPattern.ReplaceAllLiteralString(s, redacted)
}

// withoutCredentials returns a URL, an address or a path without the parts of a URL that may hold a password.
// It also accepts URLs that are not valid, because they are recorded too.
func withoutCredentials(location string) string {
	prefix, rest := "", location
	if scheme, after, isURL := strings.Cut(location, "://"); isURL {
		prefix, rest = scheme+"://", after
	}
	authority, _, _ := strings.Cut(rest, "/")
	// A password may contain a slash, so look for its closing @ in the path too.
	switch at, hasColon := strings.LastIndex(rest, "@"), strings.Contains(authority, ":"); {
	case strings.Contains(authority, "@"):
		rest = rest[strings.LastIndex(authority, "@")+1:]
	case at >= 0 && hasColon && !hasPort(authority):
		rest = rest[at+1:]
	case at >= 0 && hasColon:
		rest = authority // it may also be the host to which the request goes
	}
	if prefix != "" {
		rest, _, _ = strings.Cut(rest, "?")
	}
	return prefix + rest
}

// hasPort reports whether the part of host after its last colon is a number.
func hasPort(host string) bool {
	port := host[strings.LastIndex(host, ":")+1:]
	return port != "" && strings.Trim(port, "0123456789") == ""
}
