package sim

import (
	"encoding/binary"
	"fmt"
	"hash"
	"hash/fnv"
	"io"
	"slices"
)

// transcript is the log of a simulation. It keeps a hash of all events, and the text of the last lines.
type transcript struct {
	sum  hash.Hash64
	tail []string // a ring buffer
	next int
	buf  []byte
	out  io.Writer // gets the whole transcript; may be nil
}

// tailLines is the number of lines at the end of a simulation's transcript that are kept for failure reports.
const tailLines = 400

func newTranscript() transcript { return transcript{sum: fnv.New64a()} }

// note adds a simulation step to the run's hash, which is used to check that two runs are identical.
func (w *World) note(e *turn) {
	t := &w.transcript
	t.buf = binary.LittleEndian.AppendUint64(t.buf[:0], uint64(e.at))
	t.buf = append(t.buf, e.what...)
	if e.who != nil {
		t.buf = append(t.buf, e.who.node.host...)
	}
	t.sum.Write(t.buf)
}

// logf adds a line to the transcript.
func (w *World) logf(format string, args ...any) {
	t := &w.transcript
	line := fmt.Sprintf("%8.3fs ", float64(w.now)/float64(second)) + fmt.Sprintf(format, args...)
	t.sum.Write([]byte(line))
	if t.out != nil {
		fmt.Fprintln(t.out, line)
	}
	if len(t.tail) < tailLines {
		t.tail = append(t.tail, line)
		return
	}
	t.tail[t.next] = line
	t.next = (t.next + 1) % tailLines
}

// trace writes a detailed line to the transcript's output, if the caller of the simulation has asked for the full
// transcript.
func (w *World) trace(format string, args ...any) {
	if out := w.transcript.out; out != nil {
		fmt.Fprintf(out, "%8.3fs     %s\n", float64(w.now)/float64(second), fmt.Sprintf(format, args...))
	}
}

// end returns the last lines of the transcript, oldest first.
func (t *transcript) end() []string {
	return slices.Concat(t.tail[t.next:], t.tail[:t.next])
}
