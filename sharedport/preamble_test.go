package sharedport

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
)

// Processes of different releases must understand each other.
func TestFormatOfVersion1(t *testing.T) {
	if got, want := string(preamble("g1")), "sharedport\x01\x02g1\n"; got != want {
		t.Errorf("preamble = %q, want %q", got, want)
	}
	for s, letter := range map[status]string{
		statusAccepted: "A", statusNoGroup: "G", statusBusy: "B", statusVersion: "V", statusMalformed: "M", statusNotShared: "N",
	} {
		if got, want := string(reply(s)), "sharedport\x01"+letter; got != want {
			t.Errorf("reply = %q, want %q", got, want)
		}
	}
}

// The parser accepts exactly what preamble writes, however the bytes arrive, and leaves the rest to the group.
func FuzzReadPreamble(f *testing.F) {
	for _, seed := range []string{
		string(preamble("a")), string(preamble("two\nlines")) + "rest", string(preamble(strings.Repeat("x", maxName))),
		"", "s", magic, magic + "\x01\x00\n", magic + "\x02\x01a\n", magic + "\x01\x01ab\n", magic + "\x01\xffshort",
		"GET / HTTP/1.1\r\n\r\n", "\x16\x03\x01\x02\x00", "\x20\x01\x00\x00crc!\x01{}",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		r := bytes.NewReader(in)
		group, err := readPreamble(r)
		for _, other := range []io.Reader{iotest.OneByteReader(bytes.NewReader(in)), iotest.DataErrReader(bytes.NewReader(in))} {
			if g, e := readPreamble(other); g != group || (e == nil) != (err == nil) {
				t.Fatalf("read at once: %q, %v; read in another way: %q, %v", group, err, g, e)
			}
		}
		if err == nil {
			if read := in[:len(in)-r.Len()]; checkName(group) != nil || !bytes.Equal(read, preamble(group)) {
				t.Fatalf("got group %q from %q", group, read)
			}
		}
		if name := string(in); checkName(name) == nil {
			if got, err := readPreamble(bytes.NewReader(preamble(name))); got != name || err != nil {
				t.Fatalf("wrote group %q, read %q, %v", name, got, err)
			}
		}
	})
}

// Only an acceptance is no error, and only a missing group counts as a refused connection.
func FuzzReply(f *testing.F) {
	for _, s := range []status{statusAccepted, statusNoGroup, statusBusy, statusVersion, statusMalformed, statusNotShared, 0} {
		f.Add(reply(s))
	}
	f.Add([]byte("HTTP/1.1 400 Bad Request\r\n"))
	f.Add([]byte(magic))
	f.Fuzz(func(t *testing.T, in []byte) {
		err := requestGroup(struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(in), io.Discard}, "g")
		has := func(s status) bool {
			return len(in) >= headerLen && bytes.HasPrefix(in, []byte(magic)) && status(in[headerLen-1]) == s
		}
		if (err == nil) != has(statusAccepted) || errors.Is(err, syscall.ECONNREFUSED) != has(statusNoGroup) {
			t.Fatalf("reply %q: %v", in, err)
		}
	})
}
