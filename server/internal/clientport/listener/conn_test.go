package listener

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"testing/iotest"

	"golang.org/x/net/http2"
)

// readConn is a connection that is only read.
type readConn struct {
	net.Conn
	from io.Reader
}

func (c readConn) Read(b []byte) (int, error) { return c.from.Read(b) }

// Only the first acknowledgement of settings is removed, however the bytes come.
func TestFirstAckIsRemoved(t *testing.T) {
	var sent, want bytes.Buffer
	for _, to := range []*bytes.Buffer{&sent, &want} {
		to.WriteString(preface)
		f := http2.NewFramer(to, nil)
		must := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		must(f.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20}))
		must(f.WriteData(1, false, []byte("\x00\x00\x00\x04\x01\x00\x00\x00\x00"))) // as an acknowledgement
		if to == &sent {
			must(f.WriteSettingsAck())
		}
		must(f.WriteData(1, true, nil))
		must(f.WriteSettingsAck())
	}
	for name, from := range map[string]io.Reader{
		"at once":      bytes.NewReader(sent.Bytes()),
		"byte by byte": iotest.OneByteReader(bytes.NewReader(sent.Bytes())),
	} {
		got, err := io.ReadAll(&conn{Conn: readConn{from: from}, bytes: &ByteCounts{}, dropAck: true, frameLeft: len(preface)})
		if err != nil || !bytes.Equal(got, want.Bytes()) {
			t.Errorf("%s: %q, %v; want %q", name, got, err, want.Bytes())
		}
	}
}

func TestCredentialsTellTheCertificate(t *testing.T) {
	plain, other := net.Pipe()
	defer plain.Close()
	defer other.Close()
	if _, info, err := Credentials().ServerHandshake(&conn{Conn: plain}); err != nil || info.AuthType() != "insecure" {
		t.Errorf("plain text: %v %v", info, err)
	}
	secure := tls.Server(plain, &tls.Config{})
	if _, info, err := Credentials().ServerHandshake(&conn{Conn: secure}); err != nil || info.AuthType() != "tls" {
		t.Errorf("TLS: %v %v", info, err)
	}
}
