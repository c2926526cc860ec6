package transport

import (
	"bytes"
	"io"
)

// maxHTTPRequest is the number of bytes that Config.HTTP may read.
const maxHTTPRequest = 64 << 10

// serveHTTP passes a connection that begins with an HTTP request to Config.HTTP. It reports whether the request was
// answered. The handshake's deadline also applies to the request.
func (t *Transport) serveHTTP(c *conn, first *firstBytes) bool {
	if t.cfg.HTTP == nil || first.protocol() != "HTTP" {
		return false
	}
	// Put back the bytes that ReadFrame has consumed as a frame header. first.head holds all of them.
	request := io.MultiReader(bytes.NewReader(first.head[:first.n]), io.LimitReader(c, maxHTTPRequest))
	return t.cfg.HTTP(request, c)
}
