package address

import "strings"

// URL returns addr as a URL, with the scheme http if addr has none.
func URL(addr string) string {
	if strings.Contains(addr, "://") {
		return addr
	}
	return "http://" + addr
}
