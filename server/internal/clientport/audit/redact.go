package audit

import (
	"regexp"
	"strings"
	"sync"
)

// redacted replaces a secret in an audit record.
const redacted = "REDACTED"

// secretPattern matches secrets with a recognizable format, even if they are truncated.
var secretPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(strings.Join([]string{
		`(?i:muster1-[a-z0-9]{20,}|[a-z2-7]{65,})`, // a cluster token, or the part after its prefix
		`(?i:AGE-SECRET-KEY-[a-z0-9-]+)`,           // the private key for backups
		`eyJ[\w-]{8,}\.eyJ[\w.-]*`,                 // a signed login token
		`[A-Z2-7]{26}\.\d+`,                        // a simple login token
	}, "|"))
})

// minSecretBytes is the minimum length of a string that can reveal a secret matched by secretPattern.
const minSecretBytes = 28

// redact removes tokens and private keys from s. People sometimes paste them where a user name or ID belongs.
func (r *recordBuilder) redact(s string) string {
	for _, secret := range r.secrets {
		s = strings.ReplaceAll(s, secret, redacted)
	}
	if len(s) < minSecretBytes {
		return s
	}
	return secretPattern().ReplaceAllLiteralString(s, redacted)
}

// withoutCredentials strips the user info and the query, which may hold a password, from a URL. It also accepts
// addresses, paths and malformed URLs, because the audit log records those too.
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
