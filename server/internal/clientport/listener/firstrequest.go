package listener

import (
	"bytes"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// maxFirstRequest bounds how much is read to find the first request, in bytes.
const maxFirstRequest = 256 << 10

// IsGRPC reports whether a Content-Type is that of gRPC calls.
func IsGRPC(contentType string) bool { return strings.HasPrefix(contentType, "application/grpc") }

// beginsWithGRPC reports whether the first request on an HTTP/2 connection is a gRPC
// call. It returns the frames that it has read. The client's preface must have been
// read.
//
// Many gRPC clients send no request before they have the server's settings. So
// beginsWithGRPC sends settings, which the client acknowledges. The transport that
// serves the connection sends its own settings after them.
//
// A client that sends no request within sniffTimeout is treated as a gRPC client: gRPC
// clients connect early, while other clients connect when they have a request to send.
func beginsWithGRPC(c net.Conn, maxStreams uint32) (read []byte, grpc bool, err error) {
	var seen bytes.Buffer
	frames := http2.NewFramer(c, io.TeeReader(c, &seen))
	frames.SetMaxReadFrameSize(16 << 10) // a client may not send longer frames before it is allowed to
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	frames.MaxHeaderListSize = maxFirstRequest
	if err := frames.WriteSettings(http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: maxStreams}); err != nil {
		return nil, false, err
	}
	if err := c.SetReadDeadline(time.Now().Add(sniffTimeout)); err != nil {
		return nil, false, err
	}
	grpc = true // unless another request is found; grpc-go answers errors, too
	for seen.Len() < maxFirstRequest {
		f, err := frames.ReadFrame()
		if err != nil {
			break
		}
		if f, ok := f.(*http2.MetaHeadersFrame); ok {
			fields := f.RegularFields()
			i := slices.IndexFunc(fields, func(h hpack.HeaderField) bool { return h.Name == "content-type" })
			grpc = i >= 0 && IsGRPC(fields[i].Value)
			break
		}
		if f.Header().Type == http2.FramePing { // a client that has no request to send yet
			break
		}
	}
	return seen.Bytes(), grpc, c.SetReadDeadline(time.Time{})
}
