package transport

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
)

// ErrNotMuster is returned if the other side uses another protocol.
var ErrNotMuster = errors.New("not a muster peer")

// errNoGreeting is returned if the other side closes the connection before it sends anything.
var errNoGreeting = errors.New("it hung up without a greeting: it is starting or stopping, or not a muster node")

// errSharedPort is returned if the other side uses package sharedport, and this node doesn't.
var errSharedPort = errors.New("the other side shares its port among several groups, and this node has a port of its own: " +
	"all members must use package sharedport, or none")

// notSharedReply tells a sharedport client that this port is not shared. Package sharedport defines the format.
const notSharedReply = "sharedport\x01N"

// isSharedPort reports whether head starts like a sharedport preamble or reply. It compares only five bytes, because
// that is all that a tls.RecordHeaderError holds.
func isSharedPort(head []byte) bool { return bytes.HasPrefix(head, []byte(notSharedReply[:5])) }

// firstBytes remembers the first bytes that were read from a connection, to
// recognise the protocol of the other side.
type firstBytes struct {
	r    io.Reader
	head [16]byte
	n    int
}

func (f *firstBytes) Read(p []byte) (int, error) {
	n, err := f.r.Read(p)
	f.n += copy(f.head[f.n:], p[:n])
	return n, err
}

// explain turns err, a failure to read the first frame, into an error that says which protocol the peer seems to speak.
func (f *firstBytes) explain(err error) error {
	corrupt := errors.Is(err, wire.ErrCorruptFrame)
	switch protocol := f.protocol(); {
	case isSharedPort(f.head[:f.n]):
		return errSharedPort
	case corrupt && protocol == "TLS":
		return ownRefusal(wire.RefusedTLSExpected, "the other side uses TLS, and this node plain text")
	case corrupt && protocol != "":
		return fmt.Errorf("%w: it speaks %s", ErrNotMuster, protocol)
	case corrupt:
		return fmt.Errorf("%w: it answers with %q", ErrNotMuster, f.head[:f.n])
	case isHangUp(err) && f.n > 0:
		return fmt.Errorf("%w: it sent %q and hung up", ErrNotMuster, f.head[:f.n])
	case isHangUp(err):
		return errNoGreeting
	}
	return err
}

// isHangUp reports whether the other side has closed the connection.
func isHangUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.EPIPE)
}

// nobodyListens reports whether a dial failed because no process listens at the address. A hang-up during the handshake
// also counts, because a proxy with no backend accepts the connection and then closes it.
func nobodyListens(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, errNoGreeting) || isHangUp(err)
}

// protocol returns the name of the well-known protocol, such as "HTTP", that the first bytes belong to, or "".
func (f *firstBytes) protocol() string {
	head := f.head[:f.n]
	for _, prefix := range []string{"GET ", "POST ", "HEAD ", "PUT ", "OPTIONS ", "HTTP/"} {
		if bytes.HasPrefix(head, []byte(prefix)) {
			return "HTTP"
		}
	}
	switch {
	case bytes.HasPrefix(head, []byte("PRI * HTTP/2.0")), len(head) > 4 && head[0] == 0 && head[1] == 0 && head[3] == 4 && head[4] <= 1:
		return "HTTP/2 or gRPC (is this a client port?)"
	case len(head) > 2 && (head[0] == 0x15 || head[0] == 0x16) && head[1] == 3:
		return "TLS"
	case bytes.HasPrefix(head, []byte("SSH-")):
		return "SSH"
	}
	return ""
}

// answer tells a dialler that it is using the wrong protocol for this port, if it speaks HTTP, TLS or sharedport.
func (f *firstBytes) answer(c net.Conn) {
	const text = "This is the peer port of a muster node: only muster nodes speak here. Clients use the client port.\n"
	_ = c.SetDeadline(time.Now().Add(500 * time.Millisecond))
	switch protocol := f.protocol(); {
	case isSharedPort(f.head[:f.n]):
		_, _ = io.WriteString(c, notSharedReply)
	case protocol == "HTTP":
		fmt.Fprintf(c, "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s",
			len(text), text)
	case protocol == "TLS":
		// Send a plain-text refusal. It is not a valid TLS record, so the peer can tell that this node has no TLS.
		_ = wire.WriteOpening(c, wire.Hello{}, &wire.Refusal{Code: wire.RefusedTLSExpected, Reason: "this node speaks plain text"})
	default:
		return
	}
	drain(c)
}

// drain reads what the other side is still sending. Otherwise TCP would reset the
// connection when it is closed, and the answer might be lost.
func drain(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
	_, _ = io.CopyN(io.Discard, c, 64<<10)
}
