package address

import (
	"slices"
	"testing"
)

func TestParse(t *testing.T) {
	for in, want := range map[string]string{
		"a:2380":                             "a:2380",
		" a:2380\t":                          "a:2380",
		"\u00a0a:2380":                       "a:2380",
		"http://a:2380":                      "a:2380",
		"HTTPS://Node-1.Example:2380/":       "node-1.example:2380",
		"a:2380/":                            "a:2380",
		":2380":                              ":2380",
		"0.0.0.0:0":                          "0.0.0.0:0",
		"[::1]:2380":                         "[::1]:2380",
		"http://[2001:DB8:0:0:0:0:0:1]:2380": "[2001:db8::1]:2380",
		"[fe80::1%eth0]:2380":                "[fe80::1%eth0]:2380",
		"http://[fe80::1%25Eth0]:2380":       "[fe80::1%Eth0]:2380",
	} {
		if got, err := Parse(in); err != nil || got.Lower().String() != want {
			t.Errorf("%q: %s, %v; want %s", in, got.Lower(), err, want)
		}
	}
}

func TestParseNamesTheFault(t *testing.T) {
	for in, want := range map[string]string{
		"":                      "is not host:port",
		"a":                     "is not host:port",
		"a:1 b:1":               "is not host:port",
		"a b:1":                 "is not host:port",
		"a\u00a0b:1":            "has the invisible character U+00A0",
		"\u200bhttp://a:1":      "has the invisible character U+200B",
		"a:1:2":                 "is not host:port",
		"http://a":              "is not host:port",
		"a:":                    "is not host:port: the port is missing",
		"a:23800000":            `is not host:port: the port "23800000" is not a number up to 65535`,
		"a:2380,":               `is not host:port: the port "2380," is not a number up to 65535`,
		"::1":                   "is not host:port; an IPv6 address has brackets around it, as in [::1]:2380",
		"http://a:2380/members": "has a path; want host:port alone",
		"a:2380?x=1":            "has a path; want host:port alone",
		"http://me:pw@a:2380":   "has a user name; want host:port alone",
		"ftp://a:2380":          "begins with ftp://; want host:port, optionally after http:// or https://",
	} {
		if got, err := Parse(in); err == nil || err.Error() != want {
			t.Errorf("%q: %s, %v; want the error: %s", in, got, err, want)
		}
	}
}

func TestList(t *testing.T) {
	if got, want := List(" a:1, b:1,\u00a0c:1\r\nd:1 e:1,"), []string{"a:1", "b:1", "c:1", "d:1", "e:1"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
