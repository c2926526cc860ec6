package sharedport

import (
	"errors"
	"fmt"
	"io"
	"strings"
)

// Each connection begins with a preamble from the dialler and a reply from the acceptor:
//
//	preamble: "sharedport" | version byte | length byte | group name | "\n"
//	reply:    "sharedport" | version byte | status byte
//
// The dialler sends nothing more until it has read the reply. The newline makes an HTTP server respond at once.
// Later versions must keep the first 11 bytes of the preamble and the format of the reply.
//
// A node without a shared port recognises the magic string, and replies with statusNotShared; see package
// internal/network/transport.
const (
	magic     = "sharedport"
	version   = 1
	headerLen = len(magic) + 2
	maxName   = 255 // bytes
)

// status is the byte with which a shared port accepts or refuses a new connection's request for a Raft group.
type status byte

const (
	statusAccepted  status = 'A' // the rest of the connection belongs to the group
	statusNoGroup   status = 'G' // no node of the group listens
	statusBusy      status = 'B' // the group's backlog is full
	statusVersion   status = 'V' // the acceptor doesn't know the version; the reply has its own
	statusMalformed status = 'M' // the dialler sent no valid preamble
	statusNotShared status = 'N' // the acceptor is a node with a port of its own
)

var (
	errVersion   = errors.New("unknown version of the preamble")
	errMalformed = errors.New("malformed preamble")
)

// protocolError means that the other side uses another protocol. Its value is the first bytes that arrived.
type protocolError string

func (e protocolError) Error() string {
	return fmt.Sprintf("not a shared port: it answers with %q", string(e))
}

// isHTTP reports whether the bytes may be the start of an HTTP method.
func (e protocolError) isHTTP() bool {
	return len(e) >= 3 && strings.Trim(string(e[:3]), "ABCDEFGHIJKLMNOPQRSTUVWXYZ") == ""
}

// checkName returns an error if the name of a Raft group can't be sent in the header of a new connection.
func checkName(group string) error {
	if group == "" || len(group) > maxName {
		return fmt.Errorf("sharedport: the name of a group must have 1 to %d bytes, not %d", maxName, len(group))
	}
	return nil
}

func preamble(group string) []byte {
	b := append([]byte(magic), version, byte(len(group)))
	return append(append(b, group...), '\n')
}

func reply(s status) []byte { return append([]byte(magic), version, byte(s)) }

// readHeader reads the magic string and returns the two bytes that follow it. It returns a [protocolError] at the
// first wrong byte, because the other side may send nothing more.
func readHeader(r io.Reader) (first, second byte, err error) {
	var b [headerLen]byte
	for n := 0; n < len(b); {
		if err != nil {
			return 0, 0, err
		}
		var more int
		more, err = r.Read(b[n:])
		n += more
		if !strings.HasPrefix(magic, string(b[:min(n, len(magic))])) {
			return 0, 0, protocolError(b[:n])
		}
	}
	return b[len(magic)], b[len(magic)+1], nil
}

// readPreamble returns the name of the Raft group that the dialler asks for. It reads nothing beyond the preamble.
func readPreamble(r io.Reader) (group string, err error) {
	v, length, err := readHeader(r)
	switch {
	case err != nil:
		return "", err
	case v != version:
		return "", errVersion
	case length == 0:
		return "", errMalformed
	}
	b := make([]byte, int(length)+1)
	if _, err := io.ReadFull(r, b); err != nil {
		return "", err
	}
	if b[length] != '\n' {
		return "", errMalformed
	}
	return string(b[:length]), nil
}
