package transport

import (
	"bytes"
	"io"
)

// maxHTTPRequest is the number of bytes that Config.HTTP may read.
const maxHTTPRequest = 64 << 10

// serveHTTP passes a connection that begins with an HTTP request to Config.HTTP. It reports whether
// the request was answered. The request has the same deadline as a Hello.
func (t *Transport) serveHTTP(c *conn, first *firstBytes) bool {
	if t.cfg.HTTP == nil || first.protocol() != "HTTP" {
		return false
	}
	// ReadFrame has read only the header of a frame, which first.head holds completely.
	request := io.MultiReader(bytes.NewReader(first.head[:first.n]), io.LimitReader(c, maxHTTPRequest))
	return t.cfg.HTTP(request, c)
}
