package listener

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// maxFirstRequest bounds how much is read to find the first request, in bytes.
const maxFirstRequest = 256 << 10

// IsGRPC reports whether a Content-Type is that of gRPC calls.
func IsGRPC(contentType string) bool { return strings.HasPrefix(contentType, "application/grpc") }

// needsOnlyGRPC reports whether an HTTP/2 connection will carry only gRPC calls. It returns the frames that it has read.
// The client's preface must have been read.
//
// In plain text, the first request decides; etcd serves only gRPC there. With TLS, etcd serves all requests on one
// connection, and a proxy may send a gRPC call first and JSON later. So the client must also be a gRPC library, by its
// settings and its user agent. Any other client is served by package http, as on etcd.
//
// Many gRPC clients send no request before they have the server's settings. So
// needsOnlyGRPC sends settings, which the client acknowledges. The transport that
// serves the connection sends its own settings after them.
//
// A client that sends no request within sniffTimeout is treated as a gRPC client: gRPC
// clients connect early, while other clients connect when they have a request to send.
func needsOnlyGRPC(c net.Conn, maxStreams uint32) (read []byte, grpc bool, err error) {
	_, secure := c.(*tls.Conn)
	var seen bytes.Buffer
	frames := http2.NewFramer(c, io.TeeReader(c, &seen))
	frames.SetMaxReadFrameSize(16 << 10) // a client may not send longer frames before it is allowed to
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	frames.MaxHeaderListSize = maxFirstRequest
	err = frames.WriteSettings(
		http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: maxStreams},
		// Package http sends this setting, which must not change after the first frame (RFC 9218, section 2.1). The
		// library nghttp2, as in curl and Node.js, would close the connection.
		http2.Setting{ID: http2.SettingNoRFC7540Priorities, Val: 1},
	)
	if err != nil {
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
		if f, ok := f.(*http2.SettingsFrame); ok && secure && isGeneralClient(f) {
			grpc = false
			break
		}
		if f, ok := f.(*http2.MetaHeadersFrame); ok {
			grpc = IsGRPC(headerOf(f, "content-type")) && (!secure || strings.Contains(headerOf(f, "user-agent"), "grpc-"))
			break
		}
		if f.Header().Type == http2.FramePing { // a client that has no request to send yet
			break
		}
	}
	return seen.Bytes(), grpc, c.SetReadDeadline(time.Time{})
}

// isGeneralClient reports whether the settings are those of a proxy or a general HTTP library. The headers can't tell,
// because a proxy passes on those of its client.
//
// Such clients disable server push. The gRPC libraries for Go and Node.js leave that setting out. Those for Java, and
// for C++ and Python, disable it too, but also allow the server no streams.
func isGeneralClient(f *http2.SettingsFrame) bool {
	push, hasPush := f.Value(http2.SettingEnablePush)
	streams, hasStreams := f.Value(http2.SettingMaxConcurrentStreams)
	return hasPush && push == 0 && (!hasStreams || streams > 0)
}

// headerOf returns the first value of a header, or "".
func headerOf(f *http2.MetaHeadersFrame, name string) string {
	for _, h := range f.RegularFields() {
		if h.Name == name {
			return h.Value
		}
	}
	return ""
}
