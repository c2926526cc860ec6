package listener

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/musterhq/muster/internal/testkit/testcert"
)

// gRPC libraries must keep the fast transport, and proxies must not get it, because it refuses their other requests.
func TestOnlyGRPCLibrariesGetAConnectionForGRPCAlone(t *testing.T) {
	files := testcert.New(t, "ca").Issue("server", -time.Hour, time.Hour)
	cert, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}
	noPush := http2.Setting{ID: http2.SettingEnablePush}
	streams := func(n uint32) http2.Setting { return http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: n} }
	for name, tt := range map[string]struct {
		settings    []http2.Setting
		agent       string // "": the client sends a ping instead of a call
		plain, want bool
	}{
		"grpc-go":               {nil, "app grpc-go/1.86.0", false, true},
		"idle grpc-go":          {nil, "", false, true},
		"grpc-java":             {[]http2.Setting{noPush, streams(0)}, "grpc-java-netty/1.70.0", false, true},
		"HAProxy":               {[]http2.Setting{noPush, streams(100)}, "grpc-go/1.86.0", false, false},
		"idle proxy":            {[]http2.Setting{noPush}, "", false, false},
		"HTTP library":          {nil, "node", false, false},
		"HAProxy in plain text": {[]http2.Setting{noPush, streams(100)}, "tonic/0.12.0", true, true},
	} {
		t.Run(name, func(t *testing.T) {
			var frames, block bytes.Buffer
			f, headers := http2.NewFramer(&frames, nil), hpack.NewEncoder(&block)
			f.WriteSettings(tt.settings...)
			headers.WriteField(hpack.HeaderField{Name: "content-type", Value: "application/grpc"})
			headers.WriteField(hpack.HeaderField{Name: "user-agent", Value: tt.agent})
			if tt.agent == "" {
				f.WritePing(false, [8]byte{})
			} else {
				f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndHeaders: true})
			}
			client, server := net.Pipe()
			defer client.Close()
			defer server.Close()
			if !tt.plain {
				client = tls.Client(client, &tls.Config{InsecureSkipVerify: true})
				server = tls.Server(server, &tls.Config{Certificates: []tls.Certificate{cert}})
			}
			go io.Copy(io.Discard, client)
			go client.Write(frames.Bytes())
			if _, got, err := needsOnlyGRPC(server, 100); got != tt.want || err != nil {
				t.Errorf("got %t, %v; want %t", got, err, tt.want)
			}
		})
	}
}
