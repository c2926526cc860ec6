package listener

import (
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
)

func TestOptionalTLSKeepsTheFirstBytes(t *testing.T) {
	for _, first := range []string{"G", "\x16"} {
		client, server := net.Pipe()
		sent := first + strings.Repeat("x", 100)
		go func() {
			io.WriteString(client, sent)
			client.Close()
		}()
		c := (&optionalConn{Conn: server}).decide()
		secure, isTLS := c.(*tls.Conn)
		if isTLS {
			c = secure.NetConn()
		}
		if got, err := io.ReadAll(c); string(got) != sent || err != nil || isTLS != (first == "\x16") {
			t.Errorf("first byte %q: TLS is %t, read %q: %v", first, isTLS, got, err)
		}
	}
}
